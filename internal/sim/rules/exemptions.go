package rules

// Exemptions is all that a check may excuse. A fault of holdfast belongs in KnownFaults.
var Exemptions = []Exemption{
	// Loss, reads and routing.

	// Messages.

	// Errors, waits and closes.
}
