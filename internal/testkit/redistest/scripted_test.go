package redistest

import (
	"context"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
)

func TestScriptedNodeWithGoRedis(t *testing.T) {
	for _, proto := range []int{2, 3} {
		t.Run(fmt.Sprint("RESP", proto), func(t *testing.T) {
			ctx := timeoutContext(t, 20*time.Second)
			n := NewScriptedNode(t)
			n.RequireAuth("", "secret")
			anonymous := redis.NewClient(&redis.Options{Addr: n.Addr(), Protocol: proto, MaxRetries: -1})
			defer anonymous.Close()
			if err := anonymous.Get(ctx, "k").Err(); err == nil || !strings.HasPrefix(err.Error(), "NOAUTH") {
				t.Errorf("GET without a password: %v, want NOAUTH", err)
			}
			if proto == 2 {
				n.Handle("HELLO", nil) // like Redis before version 6
			}
			r := redis.NewClient(&redis.Options{Addr: n.Addr(), Password: "secret", Protocol: proto, DB: 1, ClientName: "me"})
			defer r.Close()
			checkNodeCommands(ctx, t, n, r)
		})
	}
}

func checkNodeCommands(ctx context.Context, t *testing.T, n *ScriptedNode, r *redis.Client) {
	if err := r.Get(ctx, "k").Err(); err != redis.Nil {
		t.Errorf("GET of a missing key: %v, want redis.Nil", err)
	}
	if err := r.Set(ctx, "k", "v", 0).Err(); err != nil {
		t.Error(err)
	}
	if got, err := r.Get(ctx, "k").Result(); err != nil || got != "v" || n.Data()["k"] != "v" {
		t.Errorf("GET %q, %v", got, err)
	}
	n.Update(func(st *NodeState) { st.Replicas, st.Offset = []string{"127.0.0.1:7"}, 42 })
	if got, err := r.Do(ctx, "ROLE").Result(); err != nil || fmt.Sprint(got) != "[master 42 [[127.0.0.1 7 42]]]" {
		t.Errorf("ROLE %v, %v", got, err)
	}
	if err := r.Do(ctx, "REPLICAOF", "127.0.0.1", "8").Err(); err != nil {
		t.Error(err)
	}
	if err := r.Set(ctx, "k", "w", 0).Err(); err == nil || !strings.HasPrefix(err.Error(), "READONLY") {
		t.Errorf("SET on a replica: %v, want READONLY", err)
	}
	if got, err := r.Do(ctx, "ROLE").Result(); err != nil || fmt.Sprint(got) != "[slave 127.0.0.1 8 connected 42]" {
		t.Errorf("ROLE %v, %v", got, err)
	}
	if got, err := r.Info(ctx, "replication").Result(); err != nil ||
		!strings.Contains(got, "\r\nrole:slave\r\nmaster_host:127.0.0.1\r\n") || !strings.Contains(got, "run_id:"+n.State().RunID) {
		t.Errorf("INFO %q, %v", got, err)
	}
	if got, err := r.Command(ctx).Result(); err != nil || !got["get"].ReadOnly || got["set"].ReadOnly {
		t.Errorf("COMMAND %v, %v", got, err)
	}
	if n.CountCommands("CLIENT SETNAME") == 0 && n.CountCommands("HELLO") == 0 || n.CountCommands("SELECT 1") == 0 {
		t.Errorf("go-redis did not set the client name and database: %v", n.Commands())
	}
}

// sentinelInFailover returns a scripted Sentinel that is leading a failover.
func sentinelInFailover(t *testing.T) *ScriptedSentinel {
	s := NewScriptedSentinel(t)
	s.Update(func(st *SentinelState) {
		st.Masters["mymaster"] = &MasterState{
			Addr: "127.0.0.1:2", ListedAddr: "127.0.0.1:1", Epoch: 7, Quorum: 2, RunID: newRunID(),
			Flags:     "master,failover_in_progress",
			Fields:    map[string]string{"failover-state": "reconf_slaves"},
			Replicas:  []PeerState{{Addr: "127.0.0.1:2", ID: newRunID(), Flags: "slave,promoted", Fields: map[string]string{"role-reported": "master"}}},
			Sentinels: []PeerState{{Addr: "127.0.0.1:3", ID: newRunID()}, {Addr: "127.0.0.1:4", ID: newRunID(), Flags: "s_down,sentinel"}},
		}
	})
	return s
}

func TestScriptedSentinelWithGoRedis(t *testing.T) {
	for _, proto := range []int{2, 3} {
		t.Run(fmt.Sprint("RESP", proto), func(t *testing.T) {
			ctx := timeoutContext(t, 20*time.Second)
			s := sentinelInFailover(t)
			s.RequireAuth("watcher", "secret")
			if proto == 2 {
				s.Handle("HELLO", nil)
			}
			r := redis.NewSentinelClient(&redis.Options{Addr: s.Addr(), Username: "watcher", Password: "secret", Protocol: proto})
			defer r.Close()
			checkSentinelCommands(ctx, t, r)
			checkSwitchMasterEvent(ctx, t, s, r)
			s.Handle("SENTINEL MASTER", Error("NOPERM this user has no permissions to run the 'sentinel|master' command"))
			if err := r.Master(ctx, "mymaster").Err(); err == nil || !strings.HasPrefix(err.Error(), "NOPERM") {
				t.Errorf("forbidden command: %v, want NOPERM", err)
			}
		})
	}
}

func checkSentinelCommands(ctx context.Context, t *testing.T, r *redis.SentinelClient) {
	if got, err := r.GetMasterAddrByName(ctx, "mymaster").Result(); err != nil || !slices.Equal(got, []string{"127.0.0.1", "2"}) {
		t.Errorf("GET-MASTER-ADDR-BY-NAME %v, %v", got, err)
	}
	if err := r.GetMasterAddrByName(ctx, "nobody").Err(); err != redis.Nil {
		t.Errorf("address of an unknown master: %v, want redis.Nil", err)
	}
	if err := r.Master(ctx, "nobody").Err(); err == nil || err.Error() != "ERR No such master with that name" {
		t.Errorf("SENTINEL MASTER of an unknown master: %v, want ERR No such master", err)
	}
	m, err := r.Master(ctx, "mymaster").Result()
	if err != nil || m["port"] != "1" || m["config-epoch"] != "7" || m["failover-state"] != "reconf_slaves" || m["num-other-sentinels"] != "2" {
		t.Errorf("MASTER %v, %v", m, err)
	}
	if got, err := r.Replicas(ctx, "mymaster").Result(); err != nil || len(got) != 1 || got[0]["role-reported"] != "master" || got[0]["master-port"] != "1" {
		t.Errorf("REPLICAS %v, %v", got, err)
	}
	if got, err := r.Sentinels(ctx, "mymaster").Result(); err != nil || len(got) != 2 || got[1]["flags"] != "s_down,sentinel" {
		t.Errorf("SENTINELS %v, %v", got, err)
	}
	if got, err := r.Masters(ctx).Result(); err != nil || len(got) != 1 {
		t.Errorf("MASTERS %v, %v", got, err)
	}
	if got, err := r.CkQuorum(ctx, "mymaster").Result(); err != nil || !strings.HasPrefix(got, "OK 2 usable") {
		t.Errorf("CKQUORUM %v, %v", got, err)
	}
}

// checkSwitchMasterEvent checks that SwitchMaster publishes an event and changes the reply to
// SENTINEL MASTER.
func checkSwitchMasterEvent(ctx context.Context, t *testing.T, s *ScriptedSentinel, r *redis.SentinelClient) {
	events := r.PSubscribe(ctx, "*")
	defer events.Close()
	if _, err := events.Receive(ctx); err != nil {
		t.Fatal(err)
	}
	if err := s.AwaitSubscriber(ctx, "*"); err != nil {
		t.Fatal(err)
	}
	s.SwitchMaster("mymaster", "127.0.0.1:9", 8)
	msg, err := events.ReceiveMessage(ctx)
	if err != nil || msg.Channel != "+switch-master" || msg.Payload != "mymaster 127.0.0.1 1 127.0.0.1 9" {
		t.Errorf("event %v, %v", msg, err)
	}
	if m, err := r.Master(ctx, "mymaster").Result(); err != nil || m["port"] != "9" || m["config-epoch"] != "8" {
		t.Errorf("MASTER after the switch %v, %v", m, err)
	}
}

// Replies of scripted servers must have the same fields and types as those of real servers, in the
// same order.
func TestScriptedRepliesMatchRealServers(t *testing.T) {
	ctx := timeoutContext(t, 30*time.Second)
	c := New(t, Options{Replicas: 1, Sentinels: 2})
	s, n := sentinelInFailover(t), NewScriptedNode(t)
	s.Update(func(st *SentinelState) { st.Masters["mymaster"].Fields = nil })
	scripted := &Node{Name: "scripted Sentinel", Addr: s.Addr()}
	for _, subcommand := range []string{"MASTER", "REPLICAS", "SENTINELS"} {
		real, fake := mustDo(t, c.Sentinels[0], "SENTINEL", subcommand, "mymaster"), mustDo(t, scripted, "SENTINEL", subcommand, "mymaster")
		if subcommand != "MASTER" {
			real, fake = real.([]any)[0], fake.([]any)[0]
		}
		if got, want := fieldNames(fake), fieldNames(real); !slices.Equal(got, want) {
			t.Errorf("SENTINEL %s has fields\n%v\nwant\n%v", subcommand, got, want)
		}
	}
	n.Update(func(st *NodeState) { st.Replicas = []string{"127.0.0.1:1"} })
	master := &Node{Name: "scripted master", Addr: n.Addr()}
	for _, args := range [][]any{{"ROLE"}, {"AUTH", "x"}, {"AUTH", "x", "y"}, {"HELLO", 9}, {"GET"}, {"NONSENSE", "a", "b c"}} {
		real, err := c.Nodes[0].Do(ctx, args...)
		fake, err2 := master.Do(ctx, args...)
		if typeSignature(real) != typeSignature(fake) || fmt.Sprint(err) != fmt.Sprint(err2) {
			t.Errorf("%v: got %s, %v, want %s, %v", args, typeSignature(fake), err2, typeSignature(real), err)
		}
	}
}

// Only the field names are compared, because some servers have built-in modules.
func TestScriptedHelloMatchesRealServer(t *testing.T) {
	real, fake := mustDo(t, New(t, Options{}).Nodes[0], "HELLO", 2), mustDo(t, &Node{Addr: NewScriptedNode(t).Addr()}, "HELLO", 2)
	if got, want := fieldNames(fake), fieldNames(real); !slices.Equal(got, want) {
		t.Errorf("HELLO has fields\n%v\nwant\n%v", got, want)
	}
}

func fieldNames(flat any) (list []string) {
	for i, e := range flat.([]any) {
		if i%2 == 0 {
			list = append(list, fmt.Sprint(e))
		}
	}
	return list
}

// typeSignature describes the Go types of a reply and its elements.
func typeSignature(v any) string {
	list, ok := v.([]any)
	if !ok {
		return fmt.Sprint(reflect.TypeOf(v))
	}
	var b strings.Builder
	for _, e := range list {
		b.WriteString(typeSignature(e) + " ")
	}
	return "[" + b.String() + "]"
}
