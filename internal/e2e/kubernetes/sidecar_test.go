package kubernetes

import (
	"fmt"
	"os"
	"strings"
	"testing"
)

const sidecar = "../../../deploy/redis-sidecar.yaml"

// redisStatefulSet is a format that takes the containers' lifecycle.
const redisStatefulSet = `
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: redis}
spec:
  selector: {matchLabels: {app: redis}}
  template:
    metadata: {labels: {app: redis}}
    spec:
      securityContext: {runAsNonRoot: true, seccompProfile: {type: RuntimeDefault}}
      containers:
        - name: redis
          image: redis
          lifecycle: %[1]s
          securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
        - name: sentinel
          image: redis
          lifecycle: %[1]s
          securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
`

// After a failed liveness probe, the kubelet stops only that container, so holdfast keeps its port
// open. The hook must still leave Redis a part of the grace period.
func TestSidecarHooksEndWhileHoldfastRuns(t *testing.T) {
	pod := at(decode(t, readFile(t, sidecar))[0], "spec template spec")
	grace := at(pod, "terminationGracePeriodSeconds").(int)
	for _, c := range list(at(pod, "containers"))[:2] {
		dir := t.TempDir()
		for name, script := range map[string]string{
			"redis-cli": fmt.Sprintf("[ $(wc -l <%s/slept) -lt %d ]", dir, grace),
			"sleep":     fmt.Sprintf("echo $1 >>%s/slept", dir),
			"slept":     "",
		} {
			check(t, os.WriteFile(dir+"/"+name, []byte(script), 0o700))
		}
		command := []string{"env", "PATH=" + dir + ":" + os.Getenv("PATH")}
		for _, arg := range list(at(c, "lifecycle preStop exec command")) {
			command = append(command, arg.(string))
		}
		mustRun(t, nil, "", command...)
		if seconds := strings.Count(readFile(t, dir+"/slept"), "1\n"); seconds <= 30 || seconds > grace-30 {
			t.Errorf("the hook of %s waits for %d of %d s, want the 30 s of a switchover, and 30 s left", at(c, "name"), seconds, grace)
		}
	}
}
