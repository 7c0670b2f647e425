package rules

// KnownFaults lists the violations that a run reports without failing.
var KnownFaults = []KnownFault{
	// Loss, reads and routing.

	// Messages.
	{"subscriber-kept-after-kill", 2, "TestKilledSubscriberIsClosedSoonAfterFailover", "with release: promoted, a subscriber whose connection breaks within 3 s of a failover, a start or a reload is subscribed again, and misses messages"},
	{"refused-command-interrupts-subscription", 1, "TestSubscriberGetsMessagesWhileItsWriteWaits", "a subscriber whose command the new master refuses has no subscription until the next attempt"},
	{"subscriber-reconnects-after-publishers", 2, "TestSubscriberGetsHeldMessageAfterSlowReconnect", "after a failover, a subscriber misses messages of its own holdfast if its new connection is slow or fails, in a reload, or if the publisher is subscribed or blocked too"},
	{"failover-drops-unread-messages", 1, "TestSlowSubscriberGetsMessagesFromBeforeFailover", "a failover drops the messages that holdfast has left in the socket of a subscriber that reads slowly, and the subscriber stays connected"},

	// Errors, waits and closes.
	{"refused-command-closes-subscriber", 1, "TestExpiredCommandKeepsSubscription", "a subscriber loses its working connection to the master when its command expires or is refused"},
	{"failover-closes-as-server", 2, "TestRepeatedPromotionKeepsClient", "a Sentinel's CLIENT KILL that no probe explains closes the client"},
}
