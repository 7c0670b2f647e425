package keysample

import (
	"bytes"
	"slices"
	"strconv"
	"strings"

	"holdfast/resp"
)

// table says which arguments of a command are keys, by lower-case name and by "container|subcommand".
// Unlike command.Table.Keys, it would rather omit a key than include a value, a channel or a password.
type table map[string]*syntax

type syntax struct {
	name  string // in upper case, for the report
	specs []keySpec
}

// keySpec is a key specification, as in https://redis.io/docs/latest/develop/reference/key-specs/.
type keySpec struct {
	index   int    // where the keys begin, or the search for keyword
	keyword string // if set, they begin after it

	counted        bool // an argument has the number of keys
	countAt, first int  // if counted: the offsets of that argument and of the first key
	last, limit    int  // otherwise: the offset of the last key, from the end if negative; and which fraction of the rest are keys
	step           int
}

func countedAt(index int) keySpec { return keySpec{index: index, counted: true, first: 1, step: 1} }

// oldSpecs has the commands with movable keys of servers before Redis 7, which list no specifications.
var oldSpecs = map[string][]keySpec{
	"eval": {countedAt(2)}, "evalsha": {countedAt(2)},
	"zunion": {countedAt(1)}, "zinter": {countedAt(1)}, "zdiff": {countedAt(1)},
	"zunionstore": {{index: 1, step: 1}, countedAt(2)},
	"zinterstore": {{index: 1, step: 1}, countedAt(2)},
	"zdiffstore":  {{index: 1, step: 1}, countedAt(2)},
	"xread":       {{index: 1, keyword: "streams", last: -1, limit: 2, step: 1}},
	"xreadgroup":  {{index: 4, keyword: "streams", last: -1, limit: 2, step: 1}},
}

// parseTable parses a reply to COMMAND. It returns nil if that lists no command with keys.
func parseTable(reply []byte) table {
	t := table{}
	for row := range resp.Elements(reply) {
		for sub := range resp.Elements(t.add(row)) {
			t.add(sub)
		}
	}
	if len(t) == 0 {
		return nil
	}
	return t
}

// add adds one row, and returns its subcommands.
func (t table) add(row []byte) (subcommands []byte) {
	fields := slices.Collect(resp.Elements(row))
	if len(fields) < 6 {
		return nil
	}
	name := strings.ToLower(text(fields[0]))
	var specs []keySpec
	switch first, last := number(fields[3]), number(fields[4]); {
	case len(fields) >= 10:
		for field := range resp.Elements(fields[8]) {
			if spec, ok := parseSpec(field); ok {
				specs = append(specs, spec)
			}
		}
		subcommands = fields[9]
	case oldSpecs[name] != nil:
		specs = oldSpecs[name]
	case first > 0 && last < 0:
		specs = []keySpec{{index: first, last: last, step: number(fields[5])}}
	case first > 0:
		specs = []keySpec{{index: first, last: last - first, step: number(fields[5])}}
	}
	if len(specs) > 0 {
		t[name] = &syntax{strings.ToUpper(strings.ReplaceAll(name, "|", " ")), specs}
	}
	return subcommands
}

// parseSpec returns false for arguments that are not keys or cannot be located. That includes a
// search from the end, with which MIGRATE would take a password after the user "keys" for a key.
func parseSpec(frame []byte) (spec keySpec, ok bool) {
	for flag := range resp.Elements(field(frame, "flags")) {
		if text(flag) == "not_key" {
			return spec, false
		}
	}
	begin, find := field(field(frame, "begin_search"), "spec"), field(field(frame, "find_keys"), "spec")
	spec = keySpec{
		index: number(field(begin, "index")) + number(field(begin, "startfrom")), keyword: text(field(begin, "keyword")),
		counted: field(find, "keynumidx") != nil, countAt: number(field(find, "keynumidx")), first: number(field(find, "firstkey")),
		last: number(field(find, "lastkey")), limit: number(field(find, "limit")), step: number(field(find, "keystep")),
	}
	return spec, spec.index > 0 && spec.countAt >= 0 && spec.first >= 0
}

// field returns a value of a map, which RESP2 sends as an array.
func field(frame []byte, name string) []byte {
	i, found := 0, false
	for element := range resp.Elements(frame) {
		if found {
			return element
		}
		found = i%2 == 0 && text(element) == name
		i++
	}
	return nil
}

func text(frame []byte) string {
	s, _ := resp.String(frame)
	return string(s)
}

func number(frame []byte) int {
	n, _ := resp.Int(frame)
	return int(max(min(n, 1<<20), -1<<20))
}

// lookUp returns the syntax of a command, or nil if it has no keys.
func (t table) lookUp(args [][]byte) *syntax {
	const maxName = 32
	if len(args) < 2 || len(args[0]) > maxName {
		return nil
	}
	var buf [2*maxName + 1]byte
	name := appendLower(buf[:0], args[0])
	if s := t[string(name)]; s != nil || len(args[1]) > maxName {
		return s
	}
	return t[string(appendLower(append(name, '|'), args[1]))]
}

func appendLower(dst, word []byte) []byte {
	for _, c := range word {
		if 'A' <= c && c <= 'Z' {
			c |= 0x20
		}
		dst = append(dst, c)
	}
	return dst
}

// span is the indexes of some keys among the arguments of a command.
type span struct{ first, last, step int }

func (s span) len() int { return (s.last-s.first)/s.step + 1 }

func (s span) contains(i int) bool { return s.first <= i && i <= s.last && (i-s.first)%s.step == 0 }

// locate appends the positions of the keys of a command with numArgs arguments, which begin with args.
// It also returns the number of keys.
func (s *syntax) locate(spans []span, args [][]byte, numArgs int) (_ []span, numKeys int) {
	for _, spec := range s.specs {
		if found, ok := spec.locate(args, numArgs); ok {
			spans, numKeys = append(spans, found), numKeys+found.len()
		}
	}
	return spans, numKeys
}

func (spec *keySpec) locate(args [][]byte, numArgs int) (s span, ok bool) {
	s = span{first: spec.index, step: spec.step}
	if spec.keyword != "" {
		for s.first < len(args) && !bytes.EqualFold(args[s.first], []byte(spec.keyword)) {
			s.first++
		}
		if s.first++; s.first > len(args) {
			return s, false
		}
	}
	switch {
	case spec.counted && s.first+spec.countAt >= len(args):
		return s, false
	case spec.counted:
		count, err := strconv.ParseUint(string(args[s.first+spec.countAt]), 10, 31)
		if err != nil {
			return s, false
		}
		s.first += spec.first
		s.last = s.first + (int(count)-1)*s.step
	case spec.last >= 0:
		s.last = s.first + spec.last
	case spec.limit > 1:
		s.last = s.first + (numArgs-s.first)/spec.limit + spec.last
	default:
		s.last = numArgs + spec.last
	}
	return s, s.step > 0 && s.first <= s.last && s.last < numArgs
}
