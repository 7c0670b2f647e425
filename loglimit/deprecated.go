package loglimit

// Deprecated: use [SameTextInterval].
const Same = SameTextInterval

// Deprecated: use [NewTextInterval].
const Other = NewTextInterval

// Deprecated: use [Limit.Reset].
func (l *Limit) Over(kind string) { l.Reset(kind) }
