package nodeinfo

import (
	"fmt"
	"slices"
	"testing"

	"holdfast/node"
)

func infoReply(lines string) node.Reply {
	return node.Reply(fmt.Sprintf("$%d\r\n%s\r\n", len(lines), lines))
}

func TestMissingFieldsAreUnknown(t *testing.T) {
	for lines, known := range map[string]bool{
		"role:slave\nloading:0\nslave_priority:0\nslave_repl_offset:0\nuptime_in_seconds:0\n": true,
		"role:slave\nslave_priority:-1\nslave_repl_offset:x\nmaster_repl_offset:0\n":          false,
		"": false,
	} {
		i, err := Read(infoReply(lines))
		if err != nil || i.HasPriority != known || i.HasOffset != known || i.Keys == 0 != known || i.Uptime > 0 != known {
			t.Errorf("%q: %+v, %v; want known = %v", lines, i, err, known)
		}
	}
}

func TestRefusedSectionKeepsTheOthers(t *testing.T) {
	if i, err := Read(node.Reply("-BUSY script\r\n"), infoReply("run_id:a\n")); !node.Refused(err) || i.RunID != "a" {
		t.Errorf("after a refusal: run id %q, %v", i.RunID, err)
	}
	if i, err := Read(infoReply("run_id:a\n"), node.Reply("*0\r\n")); err == nil || i.RunID != "" {
		t.Errorf("after a malformed reply: run id %q, %v", i.RunID, err)
	}
}

func TestRoleAndInfoNameReplicasAlike(t *testing.T) {
	role, ok := ReadMasterRole([]byte("*3\r\n$6\r\nmaster\r\n:9\r\n*1\r\n*3\r\n$3\r\n::1\r\n$1\r\n7\r\n$1\r\n8\r\n"))
	info, _ := Read(infoReply("slave0:ip=::1,port=7,offset=8,lag=0\n"))
	want := []Link{{Name: "[::1]:7", Offset: 8}}
	if got := slices.Collect(role.Links()); !ok || role.Offset != 9 || !slices.Equal(got, want) || !slices.Equal(info.Links, want) {
		t.Errorf("ROLE has %v at offset %d, and INFO %v; want %v", got, role.Offset, info.Links, want)
	}
	if _, ok := ReadMasterRole([]byte("*3\r\n$5\r\nslave\r\n:9\r\n*0\r\n")); ok {
		t.Error("a replica's reply was accepted")
	}
}
