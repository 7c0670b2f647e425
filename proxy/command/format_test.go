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
	upgrade.CheckConstValues(t, Plain, PinNone, EndpointUnasked)
}

// stateSamples sets one field or constant per sample, so that swapping any two is detected.
func stateSamples() map[string]*State {
	alice, bob := &Identity{"alice", "a-secret"}, &Identity{"bob", ""}
	all := map[string]*State{
		"new":            {},
		"login":          {login: alice},
		"protocol":       {proto: 3},
		"database":       {db: 300},
		"readonly":       {readonly: true},
		"monitor":        {monitor: true},
		"uncached":       {cacheEmpty: true},
		"elsewhere":      {unknown: true},
		"watching":       {watching: true},
		"watch-lost":     {watchLost: true},
		"opt-in":         {deferredOptIn: []byte("CLIENT TRACKING on OPTIN\r\n")},
		"opt-in-empty":   {deferredOptIn: []byte{}},
		"caching":        {caching: []byte("CLIENT CACHING yes\r\n")},
		"multi":          {multi: &transaction{}},
		"multi/queue":    {multi: &transaction{queue: []byte("INCR n\r\n")}},
		"multi/commands": {multi: &transaction{commands: 200}},
		"multi/lost":     {multi: &transaction{queueLost: true}},
		"multi/stateful": {multi: &transaction{stateful: true}},
		"multi/scripts":  {multi: &transaction{loadsScripts: true}},
		"multi/aborts":   {multi: &transaction{aborts: true}},
		"multi/running":  {multi: &transaction{executing: true}},
		"multi/lasts":    {multi: &transaction{pinAfterExec: PinModule}},
		"multi/more":     {multi: &transaction{pendingResults: 2}},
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
		v := &State{login: alice}
		v.settings[i], v.setBy[i] = []byte(name), alice
		all["setting/"+name] = v
	}
	for name, i := range map[string]int{"select": setBySelect, "readonly": setByReadonly, "monitor": setByMonitor} {
		v := &State{login: alice}
		v.setBy[i] = bob
		all["by/"+name] = v
	}
	for name, family := range map[string]int{"channels": familyChannel, "patterns": familyPattern, "shards": familyShard} {
		v := &State{}
		v.subscribe(family, "a", nil)
		v.subscribe(family, "b", alice)
		v.subscribe(family, "c", alice)
		v.subscribe(family, "d", bob)
		all["subscriptions/"+name] = v
	}
	return all
}
