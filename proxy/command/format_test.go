package command

import (
	"bytes"
	"reflect"
	"testing"

	"holdfast/internal/upgrade"
)

func TestFormatOfState(t *testing.T) {
	upgrade.Golden(t, "states.txt", stateSamples(), func(t *testing.T, want *State, golden []byte) {
		got := &State{}
		if err := got.UnmarshalBinary(golden); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("decoded as %+v (%v), want %+v", got, err, want)
		}
		if b, _ := want.AppendBinary(nil); !bytes.Equal(b, golden) {
			t.Errorf("encoded as %x, want %x", b, golden)
		}
	})
}

func TestFormatIsExplicit(t *testing.T) {
	upgrade.CheckNumbers(t, Plain, PinNone, EndpointUnasked)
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
