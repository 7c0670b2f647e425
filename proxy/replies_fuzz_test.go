package proxy

import (
	"strings"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/testkit/replyfuzz"
	"holdfast/node"
	"holdfast/proxy/command"
	"holdfast/proxy/internal/postponed"
	"holdfast/resp"
	"holdfast/sentinel"
)

// These targets damage the replies to holdfast's own commands. No reader may panic.

func FuzzCommandTable(f *testing.F) {
	replyfuzz.Fuzz(f, 300, func(t *testing.T, m *replyfuzz.Mutator) {
		table := command.ParseTable([]byte(m.Sometimes(m.Damage(replyfuzz.Commands)))).WithDocs([]byte(m.Sometimes(m.Damage(replyfuzz.CommandDocs))))
		table.DocsRequest()
		for _, text := range []string{"GET k", "MSET a 1 b 2", "BLPOP a b 5", "XREAD BLOCK 5000 STREAMS s $", "OBJECT ENCODING k"} {
			words := strings.Fields(text)
			for i := range words {
				cmd := command.Encode(words[:i+1]...)
				table.Lookup(cmd)
				table.Repeatable(cmd)
				table.ClassifyWrite(cmd)
				table.Reissue(cmd, time.Second)
				table.WithLastEntryIDs(cmd, make([]string, len(table.LastEntryRequests(cmd))))
				if keys, _ := table.Keys(resp.Args(nil, cmd)); len(keys) > i {
					t.Errorf("%q has the keys %q", cmd, keys)
				}
			}
		}
	})
}

func FuzzAckReplies(f *testing.F) {
	role := array(bulk("master"), integer(7), array(array(bulk("::1"), bulk("1"), bulk("7")), array(bulk("db"), bulk("2"), bulk("9"))))
	replyfuzz.Fuzz(f, 300, func(t *testing.T, m *replyfuzz.Mutator) {
		result := ackResult{awaitsBarrier: true}
		for _, reply := range []string{integer(0), role, integer(2), m.Damage(role)} {
			if _, err := result.add([]byte(m.Sometimes(reply))); err != nil {
				break
			}
		}
		if c := new(sentinel.ReplicaSet).Confirm(result.replicas, config.AckAll, result.target); c.Lacks() && c.Offset != 0 || m.Intact && c.Offset != 7 {
			t.Errorf("%+v confirms %+v", result, c)
		}
	})
}

func FuzzPostponedReplies(f *testing.F) {
	table := command.ParseTable([]byte(replyfuzz.Commands))
	replyfuzz.Fuzz(f, 300, func(t *testing.T, m *replyfuzz.Mutator) {
		var listed []uint64
		err := node.Servers{Dial: replyfuzz.NewCluster(m).Dial}.WithConn(t.Context(), replyfuzz.First, config.Login{}, testTimeout, func(c *node.Conn) error {
			n, err := postponed.Verify(c, replyfuzz.First+"-0", table)
			if err == nil {
				listed, _ = n.List([]uint64{7, 8})
				_, err = n.Kill([]uint64{7, 8})
			}
			return err
		})
		if m.Intact && (err != nil || len(listed) != 1) {
			t.Errorf("with intact replies: %v, %v", listed, err)
		}
	})
}
