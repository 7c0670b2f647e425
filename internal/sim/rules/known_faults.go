package rules

// KnownFaults lists the violations that a run reports without failing.
var KnownFaults = []KnownFault{}
