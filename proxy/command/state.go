package command

import (
	"bytes"
	"strconv"

	"holdfast/resp"
)

// State is the state of a client connection that results from the commands the server has accepted.
// It covers everything that RESET clears (clearClientConnectionState in Redis), plus the library
// information and capabilities, which RESET keeps. It is replayed on the client's next upstream. A
// nil State represents a new connection. State is not safe for concurrent use.
type State struct {
	changes       uint32    // number of changes
	login         *Identity // nil if the client has not logged in itself
	proto         int       // 3 after HELLO 3
	db            int
	settings      [settingCount][]byte // the command that made each setting
	readonly      bool
	monitor       bool
	notify        Endpoint                // maintenance notifications; they need RESP3
	deferredOptIn []byte                  // a CLIENT TRACKING on OPTIN that has not been sent to the node yet
	cacheEmpty    bool                    // tracking was only just enabled on the node, so the client has nothing cached
	caching       []byte                  // a CLIENT CACHING, until the next command or transaction consumes it
	subs          [3]map[string]*Identity // per family: channel -> the login that subscribed
	unknown       bool                    // part of the state cannot be replayed: it is too large, was not acknowledged, or is specific to the node
	subBytes      int                     // memory used by subs
	multi         *transaction
	watching      bool // a WATCH is active
	watchLost     bool // the WATCH was lost with its connection, so the next EXEC returns null

	setBy [setByCount]*Identity // the login that made each change, indexed by the setting and setBy constants
}

// Identity is a login that the server has accepted.
type Identity struct{ User, Pass string }

// sameUser reports whether two logins have the same user.
func (login *Identity) sameUser(o *Identity) bool {
	return login == o || login != nil && o != nil && login.User == o.User
}

// The settings of CLIENT subcommands, in replay order. The numbers are positions in the binary
// encoding.
const (
	settingName     = 0
	settingLibName  = 1
	settingLibVer   = 2
	settingCapa     = 3
	settingNoEvict  = 4
	settingNoTouch  = 5
	settingTracking = 6
	settingCount    = 7
)

// Indexes in State.setBy for other changes. They continue the numbering of the settings.
const (
	setBySelect   = 7
	setByReadonly = 8
	setByMonitor  = 9
	setByCount    = 10
)

// maxSettingSize is the maximum size in bytes of a stored setting command.
const maxSettingSize = 16 << 10

// Version returns a number that changes with the state. It is never 0.
func (v *State) Version() uint32 {
	if v == nil {
		return 1
	}
	return v.changes + 1
}

// Identity returns the client's own login, or nil if it has none.
func (v *State) Identity() *Identity {
	if v == nil {
		return nil
	}
	return v.login
}

// DB returns the selected database.
func (v *State) DB() int {
	if v == nil {
		return 0
	}
	return v.db
}

// RESP3 reports whether the connection uses RESP3.
func (v *State) RESP3() bool { return v != nil && v.proto == 3 }

// Monitors reports whether the connection is in MONITOR mode.
func (v *State) Monitors() bool { return v != nil && v.monitor }

// ReceivesPushes reports whether the client may receive data without sending a command (messages,
// MONITOR output or invalidations), and so needs an upstream at all times.
func (v *State) ReceivesPushes() bool { return v.Subscribed() || v.Monitors() || v.Tracks() }

// Known reports whether the proxy knows the complete state. If not, the state cannot be restored on
// another connection.
func (v *State) Known() bool { return v == nil || !v.unknown }

// MarkUnknown records that the state may have changed without an acknowledgement from the server.
func (v *State) MarkUnknown() { v.unknown = true }

// Plain reports whether the state consists only of a user, a database, a protocol version and a
// name. READONLY and CLIENT CAPA are ignored: they only matter on replicas, where WithoutRedirect
// compensates for them.
func (v *State) Plain() bool {
	return v == nil || !v.unknown && v.multi == nil && !v.watching && !v.watchLost && !v.ReceivesPushes() &&
		v.settings[settingNoEvict] == nil && v.settings[settingNoTouch] == nil
}

// Size returns the approximate size of the state in bytes. Settings are not counted because they
// are small; see MaxLabelSize.
func (v *State) Size() int {
	if v == nil {
		return 0
	}
	n := v.subBytes
	if v.multi != nil {
		n += cap(v.multi.queue)
	}
	return n
}

// Reset returns the state after a RESET. Redis keeps the library name, the library version and the
// capabilities.
func (v *State) Reset() *State {
	if v == nil {
		return nil
	}
	next := State{changes: v.changes + 1}
	for _, i := range []int{settingLibName, settingLibVer, settingCapa} {
		next.settings[i] = v.settings[i]
	}
	return &next
}

// ForSharedConn returns the state for a connection to database db that can be shared by clients
// with the same login. selected reports whether this client selected the database itself.
func (v *State) ForSharedConn(db int, selected bool) *State {
	shared := &State{db: db, login: v.Identity()}
	if shared.setBy[setBySelect] = shared.login; selected && v != nil {
		shared.setBy[setBySelect] = v.setBy[setBySelect]
	}
	return shared
}

// Accept applies cmd, a complete request that the server has accepted. EXEC, DISCARD, MULTI, RESET
// and subscriptions have separate methods.
func (v *State) Accept(k Kind, cmd []byte) {
	v.changes++
	args := resp.Args(nil, cmd)
	switch k {
	case Auth:
		v.acceptAuth(args[1:])
	case Hello:
		v.acceptHello(args)
	case Select:
		if len(args) == 2 {
			v.db, _ = strconv.Atoi(string(args[1]))
			v.setBy[setBySelect] = v.login
		}
	case Client:
		v.acceptClient(args, cmd)
	case Watch:
		v.watching = true
	case Unwatch:
		v.watching, v.watchLost = false, false
	case Readonly:
		v.readonly, v.setBy[setByReadonly] = true, v.login
	case Readwrite:
		v.readonly = false
	case Monitor:
		v.monitor, v.setBy[setByMonitor] = true, v.login
	}
}

// AcceptOversized records that the server has accepted a command that was too large to retain.
func (v *State) AcceptOversized(k Kind) {
	v.changes++
	if k == Watch {
		v.watching = true
	} else {
		v.unknown = true
	}
}

func (v *State) acceptAuth(args [][]byte) {
	switch len(args) {
	case 1:
		v.login = &Identity{"default", string(args[0])}
	case 2:
		v.login = &Identity{string(args[0]), string(args[1])}
	}
}

func (v *State) acceptHello(args [][]byte) {
	if len(args) < 2 {
		return
	}
	if v.proto, _ = strconv.Atoi(string(args[1])); v.proto != 3 {
		v.notify = EndpointUnasked
	}
	for i := 2; i < len(args); i++ {
		switch {
		case IsOption(args[i], "auth") && i+2 < len(args):
			v.acceptAuth(args[i+1 : i+3])
			i += 2
		case IsOption(args[i], "setname") && i+1 < len(args):
			v.setName(args[i+1])
			i++
		}
	}
}

// WatchLost reports whether a WATCH was lost with its connection, so that the next EXEC must return
// null.
func (v *State) WatchLost() bool { return v != nil && v.watchLost }

// MarkDisconnected records that the upstream is closed, which loses any active WATCH.
func (v *State) MarkDisconnected() {
	if v != nil && v.watching {
		v.watching, v.watchLost = false, true
	}
}

// Unwatch records that no keys are watched.
func (v *State) Unwatch() {
	if v != nil {
		v.watching, v.watchLost = false, false
	}
}

// The subscription families: SUBSCRIBE, PSUBSCRIBE and SSUBSCRIBE. The numbers are positions in the
// binary encoding.
const (
	familyChannel = 0
	familyPattern = 1
	familyShard   = 2
)

// subscriptionOverhead is the memory that a subscription uses in addition to its name, in bytes.
const subscriptionOverhead = 48

// Subscribed reports whether there are subscriptions, so that messages may arrive.
func (v *State) Subscribed() bool {
	return v != nil && len(v.subs[familyChannel])+len(v.subs[familyPattern])+len(v.subs[familyShard]) > 0
}

// IsMessage reports whether an array whose first element is kind is a Pub/Sub message.
func IsMessage(kind []byte) bool {
	return string(kind) == "message" || string(kind) == "pmessage" || string(kind) == "smessage"
}

// Confirm applies one subscribe or unsubscribe confirmation.
func (v *State) Confirm(kind, channel []byte) {
	v.changes++
	family := familyChannel
	if len(kind) == 0 {
		return
	}
	switch kind[0] {
	case 'p':
		family = familyPattern
	case 's':
		if len(kind) > 1 && kind[1] == 's' || bytes.HasPrefix(kind, []byte("sun")) {
			family = familyShard
		}
	}
	if bytes.HasSuffix(kind, []byte("unsubscribe")) {
		if _, ok := v.subs[family][string(channel)]; ok {
			delete(v.subs[family], string(channel))
			v.subBytes -= len(channel) + subscriptionOverhead
		}
		return
	}
	if _, ok := v.subs[family][string(channel)]; !ok {
		v.subscribe(family, string(channel), v.login)
	}
}

func (v *State) subscribe(family int, channel string, login *Identity) {
	if v.subs[family] == nil {
		v.subs[family] = map[string]*Identity{}
	}
	v.subs[family][channel] = login
	v.subBytes += len(channel) + subscriptionOverhead
}

// Confirmations returns how many confirmations the server will send for a subscribe or unsubscribe
// command.
func (v *State) Confirmations(cmd []byte) int {
	args := resp.Args(nil, cmd)
	if len(args) > 1 {
		return len(args) - 1
	}
	family := familyChannel
	switch args[0][0] | 0x20 {
	case 'p':
		family = familyPattern
	case 's':
		family = familyShard
	}
	return max(1, len(v.subs[family]))
}
