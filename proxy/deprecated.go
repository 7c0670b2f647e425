package proxy

// fillDeprecated sets what Counters keeps for users of release 18176ed.
func (c *Counters) fillDeprecated() {
	c.Holds, c.HeldSeconds = c.Held.Count, c.Held.Seconds
	// No session is pinned for these reasons any more, but queries may name them.
	c.Pins["allow_busy"], c.Pins["refused"] = 0, 0
}
