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
