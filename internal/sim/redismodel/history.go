package redismodel

// History is the writes in a node's data at one time, oldest first. It never changes.
type History []*Entry

// History returns the node's current writes; see Has.
func (n *Node) History() History { return n.history }

// Has reports whether h includes e. Every history includes nil.
func (h History) Has(e *Entry) bool { return e == nil || e.Index < len(h) && h[e.Index] == e }

// Extends reports whether h includes all of other.
func (h History) Extends(other History) bool { return len(other) == 0 || h.Has(other[len(other)-1]) }

func (n *Node) changed() {
	if n.OnChange != nil {
		n.OnChange()
	}
}
