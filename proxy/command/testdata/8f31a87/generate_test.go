// This file wrote the golden data beside it. It compiles only in release 8f31a87, and neither
// it nor the data follows later changes. From the root of the repository:
//
//	old=$(mktemp -d) data=$PWD/proxy/command/testdata/8f31a87
//	git archive 8f31a87 | tar -x -C $old
//	cp $data/generate_test.go $old/proxy/command
//	GOLDEN=$data go test -C $old -count=1 -run TestGenerate ./proxy/command

package command

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"testing"
)

func TestGenerate(t *testing.T) {
	values := map[string][]byte{}
	for name, v := range stateSamples() {
		values[name], _ = v.AppendBinary(nil)
	}
	writeGolden(t, "states.txt", values)
}

func writeGolden(t *testing.T, file string, values map[string][]byte) {
	var text []byte
	for _, name := range slices.Sorted(maps.Keys(values)) {
		text = fmt.Appendf(text, "%s %#q\n", name, values[name])
	}
	if err := os.WriteFile(filepath.Join(os.Getenv("GOLDEN"), file), text, 0o644); err != nil {
		t.Fatal(err)
	}
}

// stateSamples sets one field or number at a time, so that no two can change places unnoticed.
func stateSamples() map[string]*State {
	alice, bob := &Identity{"alice", "a-secret"}, &Identity{"bob", ""}
	all := map[string]*State{
		"new":            {},
		"login":          {who: alice},
		"protocol":       {proto: 3},
		"database":       {db: 300},
		"readonly":       {readonly: true},
		"monitor":        {monitor: true},
		"uncached":       {uncached: true},
		"elsewhere":      {elsewhere: true},
		"watching":       {watching: true},
		"watch-lost":     {broken: true},
		"opt-in":         {optIn: []byte("CLIENT TRACKING on OPTIN\r\n")},
		"opt-in-empty":   {optIn: []byte{}},
		"caching":        {caching: []byte("CLIENT CACHING yes\r\n")},
		"multi":          {multi: &transaction{}},
		"multi/queue":    {multi: &transaction{queue: []byte("INCR n\r\n")}},
		"multi/commands": {multi: &transaction{commands: 200}},
		"multi/lost":     {multi: &transaction{lost: true}},
		"multi/stateful": {multi: &transaction{stateful: true}},
		"multi/scripts":  {multi: &transaction{scripts: true}},
		"multi/aborts":   {multi: &transaction{aborts: true}},
		"multi/running":  {multi: &transaction{running: true}},
		"multi/lasts":    {multi: &transaction{lasts: PinModule}},
		"multi/more":     {multi: &transaction{more: 2}},
	}
	for name, e := range map[string]Endpoint{
		"unasked": EndpointUnasked, "any": EndpointAny, "none": EndpointNone,
		"internal-ip": EndpointInternalIP, "internal-fqdn": EndpointInternalFQDN,
		"external-ip": EndpointExternalIP, "external-fqdn": EndpointExternalFQDN,
	} {
		all["notify/"+name] = &State{notify: e}
	}
	for name, i := range map[string]int{
		"name": settingName, "lib-name": settingLibName, "lib-ver": settingLibVer, "capa": settingCapa,
		"no-evict": settingNoEvict, "no-touch": settingNoTouch, "tracking": settingTracking,
	} {
		v := &State{who: alice}
		v.settings[i], v.by[i] = []byte(name), alice
		all["setting/"+name] = v
	}
	for name, i := range map[string]int{"select": doneSelect, "readonly": doneReadonly, "monitor": doneMonitor} {
		v := &State{who: alice}
		v.by[i] = bob
		all["by/"+name] = v
	}
	for name, family := range map[string]int{"channels": channels, "patterns": patterns, "shards": shards} {
		v := &State{}
		v.subscribe(family, "a", nil)
		v.subscribe(family, "b", alice)
		v.subscribe(family, "c", alice)
		v.subscribe(family, "d", bob)
		all["subscriptions/"+name] = v
	}
	return all
}
