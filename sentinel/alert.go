package sentinel

// Alert reports whether commands are being held for a master, or soon may be. It turns on at the
// first sign of a failover, before any View holds commands, and turns off when a master is served
// again. An Alert is immutable; a newer one supersedes it.
type Alert struct {
	On bool
	// Short is set if the hold is also known to end within a few seconds. Some client libraries
	// replace their timeout with a fixed 10 s when notified, so they may be notified only if Short
	// is set.
	Short bool

	superseded chan struct{}
}

// Superseded returns a channel that is closed when a newer Alert is published. To see every change,
// load the Alert first and then wait on its channel.
func (a *Alert) Superseded() <-chan struct{} { return a.superseded }

// Alert returns the current Alert. It is never nil and costs an atomic load.
func (t *Tracker) Alert() *Alert { return t.alert.Load() }

// publishAlert publishes a new Alert if On or Short has changed.
func (t *Tracker) publishAlert(on, short bool) {
	old := t.alert.Load()
	if on != old.On || short != old.Short {
		t.alert.Store(&Alert{On: on, Short: short, superseded: make(chan struct{})})
		close(old.superseded)
	}
}
