package redismodel

import (
	"flag"
	"maps"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/respclient"
	"holdfast/internal/testkit/suite"
	proxycommand "holdfast/proxy/command"
	"holdfast/resp"
)

var update = flag.Bool("update", false, "record the command tables from the real servers")

// patience is the limit for anything that a real server is expected to do.
const patience = time.Minute

// forEachVersion runs a test for each modelled version, with the name of a real server of that
// version.
func forEachVersion(t *testing.T, test func(t *testing.T, version, server string)) {
	for version, server := range map[string]string{"7.0": "redis-server", "8.0": "redis-8"} {
		t.Run(version, func(t *testing.T) {
			if version != "7.0" {
				suite.FullOnly(t, "needs "+server)
			}
			if _, err := redistest.FindServer(server); err != nil {
				redistest.SkipOrFail(t, err.Error())
			}
			test(t, version, server)
		})
	}
}

// startReal starts real servers. It skips the test if they are of another version than the model.
func startReal(t *testing.T, version string, o redistest.Options) *redistest.Cluster {
	c := redistest.New(t, o)
	info, err := c.Nodes[0].Info(t.Context(), "server")
	if err != nil {
		t.Fatal(err)
	}
	if got := info["redis_version"]; !strings.HasPrefix(got, version+".") {
		t.Skipf("SKIPPED, not tested: %s is version %s, not %s", o.Server, got, version)
	}
	return c
}

func TestCommandTable(t *testing.T) {
	forEachVersion(t, func(t *testing.T, version, server string) {
		conn, err := respclient.Dial(startReal(t, version, redistest.Options{Server: server}).Nodes[0].Addr, patience)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		if err := conn.Send("COMMAND"); err != nil {
			t.Fatal(err)
		}
		frame, err := conn.Frame()
		if err != nil {
			t.Fatal(err)
		}
		lines := map[string]string{}
		recordCommands(lines, respclient.Decode(frame))
		want, file := "", "commands-"+version+".txt"
		for _, name := range slices.Sorted(maps.Keys(lines)) {
			want += lines[name]
		}
		if *update {
			if err := os.WriteFile(file, []byte(want), 0o644); err != nil {
				t.Fatal(err)
			}
			return
		}
		if got, _ := os.ReadFile(file); string(got) != want {
			t.Fatalf("%s differs from the server; run this test with -update. The server has:\n%s", file, want)
		}

		fromServer := proxycommand.ParseTable([]byte(frame))
		for proto, reply := range versions[version].table {
			fromModel := proxycommand.ParseTable([]byte(reply))
			for name := range lines {
				request := proxycommand.Encode(append(strings.Split(name, "|"), "1", "2", "3")...)
				if got, want := fromModel.Lookup(request), fromServer.Lookup(request); !reflect.DeepEqual(got, want) {
					t.Errorf("RESP%d: holdfast routes %s as %+v with the model and as %+v with the server", proto, name, got, want)
				}
				got, _ := fromModel.Keys(resp.Args(nil, request))
				if want, _ := fromServer.Keys(resp.Args(nil, request)); !reflect.DeepEqual(got, want) {
					t.Errorf("RESP%d: holdfast finds the keys %q in %s with the model and %q with the server", proto, got, name, want)
				}
			}
		}
	})
}

// recordCommands adds a line for each modelled command in a reply to COMMAND.
func recordCommands(lines map[string]string, reply respclient.Reply) {
	for _, row := range reply.Elems {
		name := row.Elems[0].Text
		if _, modelled := handlers[name]; modelled {
			words := []string{name, row.Elems[1].Text, row.Elems[3].Text, row.Elems[4].Text, row.Elems[5].Text}
			for _, word := range slices.Concat(row.Elems[2].Elems, row.Elems[6].Elems) {
				words = append(words, word.Text)
			}
			lines[name] = strings.Join(words, " ") + "\n"
			recordCommands(lines, row.Elems[9])
		}
	}
}
