package sentinelmodel

// Prompt reports whether the Sentinel answers, and publishes its events without a delay.
func (s *Sentinel) Prompt() bool { return s.Responsive() && s.eventDelay == 0 }
