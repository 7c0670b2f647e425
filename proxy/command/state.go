package command

import (
	"bytes"
	"strconv"

	"holdfast/resp"
)

// State is the state of a client's connection: the effect of the commands that the server has
// accepted. It contains what RESET clears (clearClientConnectionState), and the library's name
// and capabilities, which RESET does not clear. It is replayed on the client's next connection.
// A nil State is that of a fresh connection. It is not safe for concurrent use.
type State struct {
	changes       uint32    // number of changes
	login         *Identity // nil: no login of its own
	proto         int       // 3 after HELLO 3
	db            int
	settings      [settingCount][]byte // the command that made each setting
	readonly      bool
	monitor       bool
	notify        Endpoint                // maintenance notifications; they need RESP3
	deferredOptIn []byte                  // a CLIENT TRACKING on OPTIN that the node was not told yet
	cacheEmpty    bool                    // the node was just told about tracking, and nothing was cached before
	caching       []byte                  // a CLIENT CACHING, until the next command or transaction has used it
	subs          [3]map[string]*Identity // by family, the channels and the login that subscribed
	unknown       bool                    // only the server knows a part of the state: it is too large to be kept, was not acknowledged, or means something else on another node
	subBytes      int                     // memory that subs take
	multi         *transaction
	watching      bool // a WATCH is in force
	watchLost     bool // the WATCH was lost with its connection: the next EXEC answers null

	setBy [setByCount]*Identity // the logins that made the settings, and those for the constants below
}

// Identity is a login that the server has accepted.
type Identity struct{ User, Pass string }

// sameUser reports whether two logins have the same user.
func (login *Identity) sameUser(o *Identity) bool {
	return login == o || login != nil && o != nil && login.User == o.User
}

// What CLIENT subcommands set, in the order of the replay. The numbers are positions in the binary
// form.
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

// Other changes for which the login is recorded. The numbers continue those of the settings.
const (
	setBySelect   = 7
	setByReadonly = 8
	setByMonitor  = 9
	setByCount    = 10
)

// maxSettingSize is the maximum size in bytes of the command for a setting that is kept.
const maxSettingSize = 16 << 10

// Version returns a number that changes with the state. It is never 0.
func (v *State) Version() uint32 {
	if v == nil {
		return 1
	}
	return v.changes + 1
}

// Who returns the client's own login; nil if it has none.
func (v *State) Who() *Identity {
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

// Monitors reports whether a MONITOR is in force.
func (v *State) Monitors() bool { return v != nil && v.monitor }

// Listens reports whether the client may receive something without sending a command, so that
// it always needs a connection.
func (v *State) Listens() bool { return v.Subscribed() || v.Monitors() || v.Tracks() }

// Known reports whether the whole state is known, and not only to the server. If it is not, it
// cannot be restored on another connection.
func (v *State) Known() bool { return v == nil || !v.unknown }

// Lose records that the state is no longer known, because something has changed without an
// acknowledgement.
func (v *State) Lose() { v.unknown = true }

// Plain reports whether the state is nothing but a user, a database, a protocol and a name.
// (READONLY and CLIENT CAPA only matter on replicas, where Unredirected makes up for them.)
func (v *State) Plain() bool {
	return v == nil || !v.unknown && v.multi == nil && !v.watching && !v.watchLost && !v.Listens() &&
		v.settings[settingNoEvict] == nil && v.settings[settingNoTouch] == nil
}

// Size returns the approximate size of the state in bytes. The settings are small, see
// LongestLabel.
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

// Reset returns the state after a RESET: Redis keeps the library's name, its version and the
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

// ForMany returns the state of a connection that many clients like this one can share, with
// database db. selected: this client has selected the database itself.
func (v *State) ForMany(db int, selected bool) *State {
	shared := &State{db: db, login: v.Who()}
	if shared.setBy[setBySelect] = shared.login; selected && v != nil {
		shared.setBy[setBySelect] = v.setBy[setBySelect]
	}
	return shared
}

// Accept applies cmd, a complete request that the server has accepted. EXEC, DISCARD, MULTI,
// RESET and subscriptions have methods of their own.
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

// AcceptUnseen records that the server has accepted a command that was too large to be kept.
func (v *State) AcceptUnseen(k Kind) {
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

// WatchLost reports whether a WATCH was lost with its connection, so that the next EXEC must
// answer null.
func (v *State) WatchLost() bool { return v != nil && v.watchLost }

// Leave records that the connection is gone, and with it a WATCH.
func (v *State) Leave() {
	if v != nil && v.watching {
		v.watching, v.watchLost = false, true
	}
}

// Unwatch records that no key is watched any more.
func (v *State) Unwatch() {
	if v != nil {
		v.watching, v.watchLost = false, false
	}
}

// The families of subscriptions, by the letter before "subscribe". The numbers are positions in
// the binary form.
const (
	familyChannel = 0
	familyPattern = 1
	familyShard   = 2
)

// subscriptionOverhead is the memory that a subscription takes in addition to its name, in bytes.
const subscriptionOverhead = 48

// Subscribed reports whether there are subscriptions, so that messages may arrive.
func (v *State) Subscribed() bool {
	return v != nil && len(v.subs[familyChannel])+len(v.subs[familyPattern])+len(v.subs[familyShard]) > 0
}

// IsMessage reports whether an array with this first string is a message to a subscriber.
func IsMessage(kind []byte) bool {
	return string(kind) == "message" || string(kind) == "pmessage" || string(kind) == "smessage"
}

// Confirm applies one confirmation of a subscription or its end.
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

// Confirmations returns how many confirmations will answer a (un)subscribe command.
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
