package command

import (
	"bytes"
	"reflect"
	"testing"

	"holdfast/internal/e2e/upgrade"
)

func TestFormatOfStateMatchesGoldenFile(t *testing.T) {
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

func TestFormatConstantsHaveExplicitValues(t *testing.T) {
	upgrade.CheckConstValues(t, Plain, PinNone, EndpointUnasked)
}

// stateSamples sets one field or constant per sample, so that swapping any two is detected.
func stateSamples() map[string]*State {
	alice, bob := &Identity{"alice", "a-secret"}, &Identity{"bob", ""}
	samples := map[string]*State{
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
		samples["notify/"+name] = &State{notify: e}
	}
	for name, i := range map[string]int{
		"name": settingName, "lib-name": settingLibName, "lib-ver": settingLibVer, "capa": settingCapa,
		"no-evict": settingNoEvict, "no-touch": settingNoTouch, "tracking": settingTracking,
	} {
		state := &State{login: alice}
		state.settings[i], state.setBy[i] = []byte(name), alice
		samples["setting/"+name] = state
	}
	for name, i := range map[string]int{"select": setBySelect, "readonly": setByReadonly, "monitor": setByMonitor} {
		state := &State{login: alice}
		state.setBy[i] = bob
		samples["by/"+name] = state
	}
	for name, family := range map[string]int{"channels": familyChannel, "patterns": familyPattern, "shards": familyShard} {
		state := &State{}
		state.subscribe(family, "a", nil)
		state.subscribe(family, "b", alice)
		state.subscribe(family, "c", alice)
		state.subscribe(family, "d", bob)
		samples["subscriptions/"+name] = state
	}
	return samples
}
