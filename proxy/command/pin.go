package command

// Pin is why a client has a connection of its own.
type Pin uint8

// The numbers are part of the handover format.
const (
	PinNone      Pin = 0  // it shares a connection
	PinMode      Pin = 1  // its listener does not share connections
	PinLogin     Pin = 2  // AUTH, HELLO, SELECT, RESET: the reply changes the state of the connection
	PinMulti     Pin = 3  // a transaction
	PinWatch     Pin = 4  // WATCH
	PinBlocking  Pin = 5  // a command that may wait, including WAIT
	PinSubscribe Pin = 6  // subscriptions
	PinClient    Pin = 7  // CLIENT and MONITOR: commands about the connection itself
	PinAdmin     Pin = 8  // an administrator's command
	PinModule    Pin = 9  // a module's command, whose effect on the connection is unknown
	PinUnknown   Pin = 10 // a command that is missing in the server's COMMAND
	PinInline    Pin = 11 // an inline command
	PinLarge     Pin = 12 // a command or replies so large that others would have to wait
	PinRetry     Pin = 13 // the shared connection broke while a command was unanswered
	PinCount     Pin = 14
)

// String returns the reason as a metric label.
func (p Pin) String() string {
	return [...]string{"none", "mode", "login", "transaction", "watch", "blocking", "subscribe", "client", "admin",
		"module", "unknown_command", "inline", "large", "retry"}[p]
}
