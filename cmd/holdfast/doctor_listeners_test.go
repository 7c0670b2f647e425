package main

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"holdfast/cmd/holdfast/internal/control"
	"holdfast/config"
	"holdfast/doctor"
	"holdfast/internal/testkit/redistest"
)

// The listener has port 0, and only the running holdfast has the endpoint. doctor runs as a process,
// because go-redis would log to the real stderr.
func TestDoctorTriesRunningHoldfast(t *testing.T) {
	announce := freeAddr(t)
	p := newProcessAt(t, startCluster(t, redistest.Options{}), "127.0.0.1:0", freeAddr(t), "")
	text, err := os.ReadFile(p.file)
	if err != nil {
		t.Fatal(err)
	}
	p.file = writeTempFile(t, strings.Replace(string(text), "}]", fmt.Sprintf("}, {address: '127.0.0.1:0', master: mymaster, announce: %q}]", announce), 1))
	p.start(t, func(cmd *exec.Cmd) { cmd.Args = append(cmd.Args, "--sentinel-listen", "127.0.0.1:0") })
	p.awaitReadyz(t, http.StatusOK, "ready")

	var stderr strings.Builder
	cmd := exec.CommandContext(t.Context(), os.Args[0], "doctor", "-c", p.file)
	cmd.Env, cmd.Stderr = append(os.Environ(), runMainEnvVar+"=1"), &stderr
	out, err := cmd.Output()
	want := regexp.MustCompile(strings.ReplaceAll(`^ok +listener ADDR: read a key from mymaster
ok +listener ADDR: read a key from mymaster
failed +announce ADDR: cannot connect: connection refused
ok +Sentinel endpoint ADDR: names ADDR as master mymaster
ok +master ADDR through Sentinel endpoint ADDR: read a key from mymaster
warning `, "ADDR", `127\.0\.0\.1:[1-9]\d+`))
	if cmd.ProcessState.ExitCode() != exitAtRisk || !want.Match(out) || stderr.Len() > 0 {
		t.Errorf("%v\nstdout:\n%s\nstderr:\n%s", err, out, &stderr)
	}

	_, body, _ := runCLI(t, "doctor", "-c", p.file, "--json")
	var troubles []doctor.Trouble
	if err := json.Unmarshal([]byte(body), &troubles); err != nil || troubles[len(troubles)-1].ID != "announce-unreachable" {
		t.Errorf("%v: %s", err, body)
	}
}

func TestDoctorTriesOnlyHoldfastOnThisMachine(t *testing.T) {
	host, err := os.Hostname()
	if err != nil {
		t.Fatal(err)
	}
	thisMachine, _ := fakeHealthServer(t, http.StatusOK, fmt.Sprintf(`{"pid": 7, "host": %q, "masters": []}`, host))
	otherMachine, _ := fakeHealthServer(t, http.StatusOK, fmt.Sprintf(`{"pid": 7, "host": %q, "masters": []}`, "not-"+host))
	for address, remote := range map[string]bool{thisMachine: false, otherMachine: true, serveOldRelease(t): false} {
		if st, ok := control.FindRunning(t.Context(), &config.Config{Health: config.Health{Address: address}}); !ok || st.Remote != remote {
			t.Errorf("running: %v, status %+v, want Remote = %v", ok, st, remote)
		}
	}
}
