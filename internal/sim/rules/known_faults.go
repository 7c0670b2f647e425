package rules

// KnownFaults lists the violations that a run reports without failing.
var KnownFaults = []KnownFault{
	// Loss, reads and routing.

	// Messages.

	// Errors, waits and closes.
}
