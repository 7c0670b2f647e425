package vip

// withStanding returns f with the Standing that the deprecated Fit stands for. Fit counts only
// where no newer field is set, so that a caller can change the Standing of a Fitness from package
// health, which has both, to Barred.
func (f Fitness) withStanding() Fitness {
	if f.Fit && f.Standing == Barred && !f.Waits && f.Proved.IsZero() {
		f.Standing = Able
	}
	return f
}
