package command

// Deprecated: use [WithoutRedirect].
func Unredirected(cmd []byte) []byte { return WithoutRedirect(cmd) }

// Deprecated: use [State.TakeOptIn].
func (v *State) TellOptIn() []byte { return v.TakeOptIn() }

// Deprecated: use [State.TakeInvalidation].
func (v *State) Forgets() bool { return v.TakeInvalidation() }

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
func (v *State) Retrace() (first *Identity, steps []Step) { return v.ReplayByLogin() }

// Deprecated: use [Table.Lookup].
func (t *Table) Of(cmd []byte) Route { return t.Lookup(cmd) }

// Deprecated: use [State.Identity].
func (v *State) Who() *Identity { return v.Identity() }

// Deprecated: use [State.ReceivesPushes].
func (v *State) Listens() bool { return v.ReceivesPushes() }

// Deprecated: use [State.MarkUnknown].
func (v *State) Lose() { v.MarkUnknown() }

// Deprecated: use [State.ForSharedConn].
func (v *State) ForMany(db int, selected bool) *State { return v.ForSharedConn(db, selected) }

// Deprecated: use [State.AcceptOversized].
func (v *State) AcceptUnseen(k Kind) { v.AcceptOversized(k) }

// Deprecated: use [State.MarkDisconnected].
func (v *State) Leave() { v.MarkDisconnected() }

// Deprecated: use [State.ConsumeCaching].
func (v *State) UseUp() { v.ConsumeCaching() }

// Deprecated: use [State.RecordRejected].
func (v *State) Shed(k Kind) { v.RecordRejected(k) }

// Deprecated: use [State.AllQueued].
func (v *State) Holds(match func(cmd []byte) bool) bool { return v.AllQueued(match) }

// Deprecated: use [State.PinAfterExec].
func (v *State) Lasts() Pin { return v.PinAfterExec() }

// Deprecated: use [State.ExecInProgress].
func (v *State) Running() bool { return v.ExecInProgress() }

// Deprecated: use [State.IsInterleavedMessage].
func (v *State) Among(result []byte) bool { return v.IsInterleavedMessage(result) }

// Deprecated: use [State.ApplyResult].
func (v *State) Ran(result []byte, onScript func(cmd, result []byte)) {
	v.ApplyResult(result, onScript)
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
