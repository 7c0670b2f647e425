package connect

import (
	"testing"
	"time"

	"holdfast/proxy/command"
)

var readsAndWrites = command.ParseTable([]byte("*3\r\n" +
	"*3\r\n+get\r\n:2\r\n*1\r\n+readonly\r\n*3\r\n+hkeys\r\n:2\r\n*1\r\n+readonly\r\n*3\r\n+set\r\n:3\r\n*1\r\n+write\r\n"))

func TestIsPortableCode(t *testing.T) {
	for code, want := range map[string]bool{
		"return 1":                                        true,
		"return redis.call('GET', KEYS[1])":               true,
		"server.pcall ( \"get\" , 'hkeys')":               true,
		"redis.call('SET', 'k', 1) -- a call that writes": true,
		"f{callback=function() pcall(g) end}":             true,
		"redis.call('get', redis.call('HKEYS', 'h')[1])":  false,
		"redis . pcall('hkeys', 'h')":                     false,
		"redis.call('FUTURE')":                            false,
		"redis.call(ARGV[1])":                             false,
		"redis.call('get' .. ARGV[1])":                    false,
		"local c = redis.call":                            false,
		"redis['call']('hkeys', 'h')":                     false,
		"local r = redis; r['call']('hkeys', 'h')":        false,
		`redis ["pcall"]('hkeys', 'h')`:                   false,
		"redis.call(":                                     false,
		"redis.call('get":                                 false,
	} {
		if got := IsPortableCode(readsAndWrites, code); got != want {
			t.Errorf("%s: portable = %v", code, got)
		}
	}
}

func TestMalformedFunctionListAllowsNothing(t *testing.T) {
	const functions = "+functions\r\n*1\r\n*4\r\n+name\r\n+f\r\n+flags\r\n*1\r\n+no-writes\r\n"
	for _, reply := range []string{"+OK\r\n", "*-1\r\n", "*1\r\n:1\r\n", "*1\r\n*1\r\n+engine\r\n",
		"*1\r\n*4\r\n+engine\r\n+LUA\r\n" + functions,
		"*1\r\n*4\r\n+engine\r\n+LUA\r\n+library_code\r\n+x\r\n",
		"*1\r\n*6\r\n+engine\r\n+WASM\r\n+library_code\r\n+x\r\n" + functions} {
		if got := portableFunctions(readsAndWrites, []byte(reply)); len(got) > 0 {
			t.Errorf("%q allows %v", reply, got)
		}
	}
}

func TestRefusedUserDoesNotDelayFunctionList(t *testing.T) {
	var f FunctionList
	now := time.Now()
	f.finishFetch("limited", now, nil, true)
	if _, fetch := f.Check([]byte("f"), "limited", now.Add(functionFetchInterval), true); fetch {
		t.Error("the refused user fetches again")
	}
	if _, fetch := f.Check([]byte("f"), "app", now, true); !fetch {
		t.Error("another user may not fetch")
	}
}

func TestIsLoopFree(t *testing.T) {
	for code, want := range map[string]bool{
		"return string.format(redis.call('GET', KEYS[1]))": true,
		"while 1 do end": false, "for i=1,9 do end": false, "repeat until x": false, `redis.call("Keys", '*')`: false,
	} {
		if got := IsLoopFree(code); got != want {
			t.Errorf("%s: IsLoopFree = %v", code, got)
		}
	}
}
