package command

import (
	"bytes"
	"slices"

	"holdfast/resp"
)

// Label contains the commands that set a connection's name, library name and library version.
type Label [settingLibVer + 1][]byte

// NameLabel returns the Label of a connection that has only a name.
func NameLabel(name string) Label { return Label{settingName: Encode("CLIENT", "SETNAME", name)} }

// clearLabel contains the commands that clear each part of a Label.
var clearLabel = Label{
	Encode("CLIENT", "SETNAME", ""),
	Encode("CLIENT", "SETINFO", "lib-name", ""),
	Encode("CLIENT", "SETINFO", "lib-ver", ""),
}

// Label returns the name and library information that the client has set.
func (s *State) Label() (l Label) {
	if s != nil {
		copy(l[:], s.settings[:])
	}
	return l
}

// Name returns the name of the connection, or nil if it has none.
func (s *State) Name() []byte {
	if s == nil || s.settings[settingName] == nil {
		return nil
	}
	var argBuf [4][]byte
	return resp.Args(argBuf[:0], s.settings[settingName])[2]
}

// Library returns the name of the client library, or nil if it is unknown.
func (s *State) Library() []byte {
	if s == nil || s.settings[settingLibName] == nil {
		return nil
	}
	var argBuf [4][]byte
	return resp.Args(argBuf[:0], s.settings[settingLibName])[3]
}

// Equal reports whether two labels are the same.
func (l Label) Equal(o Label) bool { return slices.EqualFunc(l[:], o[:], bytes.Equal) }

// Unnamed returns l without the connection's name, as after a RESET.
func (l Label) Unnamed() Label {
	l[settingName] = nil
	return l
}

// From returns the commands that give the label l to a connection whose current label is before.
func (l Label) From(before Label) (cmds [][]byte) {
	for i, cmd := range l {
		switch {
		case bytes.Equal(cmd, before[i]):
		case cmd == nil:
			cmds = append(cmds, clearLabel[i])
		default:
			cmds = append(cmds, cmd)
		}
	}
	return cmds
}

// Restore returns the command that restores l after cmd, a CLIENT or HELLO, has changed part of the
// label. It returns nil if cmd does not change the label.
func (l Label) Restore(cmd []byte) []byte {
	i, args := 0, resp.Args(nil, cmd)
	switch {
	case len(args) == 3 && Is(args[1], "setname"), len(args) == 4 && IsOption(args[2], "setname"): // CLIENT, HELLO
		i = settingName
	case len(args) == 4 && Is(args[1], "setinfo") && IsOption(args[2], "lib-name"):
		i = settingLibName
	case len(args) == 4 && Is(args[1], "setinfo") && IsOption(args[2], "lib-ver"):
		i = settingLibVer
	default:
		return nil
	}
	if l[i] != nil {
		return l[i]
	}
	return clearLabel[i]
}
