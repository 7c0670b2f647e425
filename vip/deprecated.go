package vip

// withStanding returns f with the deprecated Fit translated into a Standing. Fit applies only if no
// newer field is set. Package health sets both, and a caller must be able to change the Standing of
// such a Fitness to Barred.
func (f Fitness) withStanding() Fitness {
	if f.Fit && f.Standing == Barred && !f.Waits && f.Proved.IsZero() {
		f.Standing = Able
	}
	return f
}

// Deprecated: use [ExecIfNotifyHelper].
func Launched() { ExecIfNotifyHelper() }

// Deprecated: use [Routers.FitnessRequests].
func (rs *Routers) Asked() <-chan struct{} { return rs.FitnessRequests() }

// Deprecated: use [Routers.Pause].
func (rs *Routers) Cede() (owned []string) { return rs.Pause() }

// Deprecated: use [Routers.EnableYieldRequests].
func (rs *Routers) Courteous() <-chan string { return rs.EnableYieldRequests() }

// Deprecated: use [Routers.Yield].
func (rs *Routers) Depart(name string, opts YieldOptions) (wasMaster bool) {
	return rs.Yield(name, opts)
}

// Deprecated: use [Routers.TakeOver].
func (rs *Routers) Assume(name, reason string) (isMaster bool) { return rs.TakeOver(name, reason) }

// Deprecated: use [YieldOptions].
type Parting = YieldOptions
