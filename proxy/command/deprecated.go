package command

// Deprecated: use [WithoutRedirect].
func Unredirected(cmd []byte) []byte { return WithoutRedirect(cmd) }

// Deprecated: use [State.TakeOptIn].
func (s *State) TellOptIn() []byte { return s.TakeOptIn() }

// Deprecated: use [State.TakeInvalidation].
func (s *State) Forgets() bool { return s.TakeInvalidation() }

// Deprecated: use [Table.FastPathRoute].
func (t *Table) Swift(name []byte) *Route { return t.FastPathRoute(name) }

// Deprecated: use [VerifyRole].
const Prove = VerifyRole

// Deprecated: use [ClientReply].
const Replies = ClientReply

// Deprecated: use [Internal].
const Own = Internal

// Deprecated: use [LocalReply].
const Answer = LocalReply

// Deprecated: use [Kind.AffectsLaterCommands].
func (k Kind) Governs() bool { return k.AffectsLaterCommands() }

// Deprecated: use [State.ReplayByLogin].
func (s *State) Retrace() (first *Identity, steps []Step) { return s.ReplayByLogin() }

// Deprecated: use [Table.Lookup].
func (t *Table) Of(cmd []byte) Route { return t.Lookup(cmd) }

// Deprecated: use [State.Identity].
func (s *State) Who() *Identity { return s.Identity() }

// Deprecated: use [State.ReceivesPushes].
func (s *State) Listens() bool { return s.ReceivesPushes() }

// Deprecated: use [State.MarkUnknown].
func (s *State) Lose() { s.MarkUnknown() }

// Deprecated: use [State.ForSharedConn].
func (s *State) ForMany(db int, selected bool) *State { return s.ForSharedConn(db, selected) }

// Deprecated: use [State.AcceptOversized].
func (s *State) AcceptUnseen(k Kind) { s.AcceptOversized(k) }

// Deprecated: use [State.MarkDisconnected].
func (s *State) Leave() { s.MarkDisconnected() }

// Deprecated: use [State.ConsumeCaching].
func (s *State) UseUp() { s.ConsumeCaching() }

// Deprecated: use [State.RecordRejected].
func (s *State) Shed(k Kind) { s.RecordRejected(k) }

// Deprecated: use [State.AllQueued].
func (s *State) Holds(match func(cmd []byte) bool) bool { return s.AllQueued(match) }

// Deprecated: use [State.PinAfterExec].
func (s *State) Lasts() Pin { return s.PinAfterExec() }

// Deprecated: use [State.ExecInProgress].
func (s *State) Running() bool { return s.ExecInProgress() }

// Deprecated: use [State.IsInterleavedMessage].
func (s *State) Among(result []byte) bool { return s.IsInterleavedMessage(result) }

// Deprecated: use [State.ApplyResult].
func (s *State) Ran(result []byte, onScript func(cmd, result []byte)) {
	s.ApplyResult(result, onScript)
}

// Deprecated: use [HTTP].
const Web = HTTP

// Deprecated: use [Replication].
const Replica = Replication

// Deprecated: use [AbortMarker].
const Poison = AbortMarker

// Deprecated: use [NameLabel].
func Named(name string) Label { return NameLabel(name) }

// Deprecated: use [MaxLabelSize].
const LongestLabel = MaxLabelSize
