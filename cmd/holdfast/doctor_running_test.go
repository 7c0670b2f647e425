package main

import (
	"encoding/json"
	"io"
	"net/http"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"holdfast/doctor"
	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/suite"
)

// Only the running holdfast has the password, and only it knows of its failed reload.
func TestDoctorWithoutConfigurationExaminesRunningHoldfast(t *testing.T) {
	suite.Slow(t)
	c := startCluster(t, redistest.Options{Password: "hunter2"})
	p := startProcess(t, c, "redis: {password: hunter2}\n")
	p.awaitReadyz(t, http.StatusOK, "ready")
	valid, err := os.ReadFile(p.file)
	noError(t, err)
	noError(t, os.WriteFile(p.file, []byte("nonsense: 1"), 0o600))
	p.signal(t, syscall.SIGHUP)
	p.log.await(t, "reload-failed")
	noError(t, os.WriteFile(p.file, valid, 0o600))
	for deadline := time.Now().Add(testTimeout); ; time.Sleep(20 * time.Millisecond) {
		if _, out, _ := runCLI(t, "status", "-a", p.health); strings.Contains(out, "has no persistence") {
			break
		} else if time.Now().After(deadline) {
			t.Fatalf("the running holdfast has not polled the node:\n%s", out)
		}
	}

	for _, args := range [][]string{{"doctor", "-c", p.file}, {"doctor", "--health", p.health}, {"doctor"}} {
		if len(args) == 1 {
			t.Setenv(healthEnvVar, p.health)
		}
		code, out, errOut := runCLI(t, args...)
		if code != exitAtRisk || errOut != "" || !strings.HasPrefix(out, "ok        listener "+p.address) || strings.Contains(out, "checks-skipped") || strings.Contains(out, "hunter2") {
			t.Errorf("%v: exit code %d\n%s%s", args, code, out, errOut)
		}
		for _, id := range []string{"[restart-empties]", "[sentinels-few]", "[reload-failed]"} {
			if strings.Count(out, id) != 1 {
				t.Errorf("%v: want %s once:\n%s", args, id, out)
			}
		}
	}

	// The running holdfast's last poll is older than the fix.
	_, err = c.Nodes[0].Do(t.Context(), "CONFIG", "SET", "appendonly", "yes")
	noError(t, err)
	_, out, _ := runCLI(t, "doctor", "--json")
	var troubles []doctor.Trouble
	if err := json.Unmarshal([]byte(out), &troubles); err != nil || len(troubles) == 0 || strings.Contains(out, "restart-empties") {
		t.Errorf("%v: %s", err, out)
	}

	// The default file needs a variable that only the service has.
	defer func(file string) { defaultConfigFile = file }(defaultConfigFile)
	defaultConfigFile = writeTempFile(t, strings.Replace(string(valid), "hunter2", "'${ONLY_THE_SERVICE_HAS_THIS}'", 1))
	t.Setenv(healthEnvVar, "")
	if code, out, errOut := runCLI(t, "doctor"); code != exitAtRisk || !strings.HasPrefix(out, "ok ") {
		t.Errorf("exit code %d\n%s%s", code, out, errOut)
	}

	for origin, want := range map[string]int{"": http.StatusOK, "http://example.com": http.StatusForbidden} {
		req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://"+p.health+"/doctor", nil)
		noError(t, err)
		if origin != "" {
			req.Header.Set("Origin", origin)
		}
		resp, err := http.DefaultClient.Do(req)
		noError(t, err)
		body, _ := io.ReadAll(resp.Body)
		resp.Body.Close()
		if resp.StatusCode != want || strings.Contains(string(body), "hunter2") {
			t.Errorf("with origin %q: HTTP %d: %s", origin, resp.StatusCode, body)
		}
	}
}

func TestDoctorWithoutConfigurationShowsTroublesOfOldRelease(t *testing.T) {
	code, out, errOut := runCLI(t, "doctor", "--health", serveOldRelease(t))
	if code != exitAtRisk || !strings.Contains(out, "is in TILT") || !strings.Contains(out, "older version") || !strings.Contains(out, "[checks-skipped]") {
		t.Errorf("exit code %d\n%s%s", code, out, errOut)
	}
}

func TestDoctorWithoutConfigurationOrHoldfastSaysWhatItNeeds(t *testing.T) {
	for _, address := range []string{freeAddr(t), serveOtherProgram(t, http.StatusOK, "{}")} {
		t.Setenv(healthEnvVar, address)
		code, out, errOut := runCLI(t, "doctor")
		if code != exitUsage || out != "" || strings.Count(errOut, "\n") != 1 || !strings.Contains(errOut, "no holdfast responds at "+address) || !strings.Contains(errOut, "-c FILE") {
			t.Errorf("exit code %d\n%s%s", code, out, errOut)
		}
	}
}

// Redis has the listener's port, so the Sentinels rightly report that address.
func TestPortTakenByRedisNamesTheFlagAndBlamesNoSentinel(t *testing.T) {
	c := startCluster(t, redistest.Options{})
	p := newProcessAt(t, c, c.Nodes[0].Addr, freeAddr(t), "")
	p.start(t, nil)
	p.log.await(t, "cannot listen", "--listen, HOLDFAST_LISTEN")
	p.awaitReadyz(t, http.StatusServiceUnavailable, "--listen")
	for _, args := range [][]string{{"doctor", "--health", p.health}, {"doctor", "-c", p.file}, {"status", "-a", p.health}} {
		code, out, _ := runCLI(t, args...)
		if code != exitFailure || strings.Count(out, "--listen, HOLDFAST_LISTEN") != 1 || strings.Contains(out, "own listener") {
			t.Errorf("%v: exit code %d\n%s", args, code, out)
		}
	}
}

func TestMisspeltMasterListsTheNames(t *testing.T) {
	c := startCluster(t, redistest.Options{})
	p := newProcess(t, c, "")
	text, err := os.ReadFile(p.file)
	noError(t, err)
	p.file = writeTempFile(t, strings.Replace(string(text), "mymaster", "mymastr", 1))
	p.start(t, nil)
	p.log.await(t, "sentinel-no-master", `monitors \"mymaster\"`)
	for _, args := range [][]string{{"doctor", "--health", p.health}, {"status", "-a", p.health}} {
		if code, out, _ := runCLI(t, args...); code != exitFailure || !strings.Contains(out, `monitors "mymaster"); correct the name`) {
			t.Errorf("%v: exit code %d\n%s", args, code, out)
		}
	}
}
