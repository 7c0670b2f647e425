package rules

// Floors keeps the checks from judging less, and the seeds from missing rare events.
var Floors = []Floor{
	// Loss, reads and routing.
	{"writes judged by their own history", 95, "writes"},
	{"writes that were kept", 80, "writes"},
	{"confirmed writes", 10, "writes"},
	{"writes refused by max_unreplicated", 20, ""},
	{"WAITs checked", 200, ""},
	{"switchovers checked for full copies", 20, ""},
	{"strong replica reads checked for linearizability", 500, ""},
	{"confirmed replica reads checked for linearizability", 1000, ""},
	{"failovers after a crash checked for linearizability", 15, ""},
	{"unconfirmed writes lost in linearizable histories", 5, ""},

	// Events and deployments.
	{"failovers", 1000, ""},

	// Errors, waits and closes.
	{"long waits judged by their own history", 90, "long waits"},
}
