//go:build containers && linux

package containers

import (
	"errors"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"

	"gopkg.in/yaml.v3"
)

func requirePodman(t *testing.T) {
	if *engine != "podman" {
		t.Skip("pods need ENGINE=podman")
	}
}

// workload is the part of a Deployment that podman ignores, and that a kubelet would act on.
type workload struct {
	Kind string
	Spec struct {
		Template struct {
			Spec struct {
				GracePeriod string `yaml:"terminationGracePeriodSeconds"`
				Containers  []struct {
					Name      string
					Lifecycle struct {
						PreStop struct {
							Exec  struct{ Command []string }
							Sleep struct{ Seconds string }
						} `yaml:"preStop"`
					}
				}
			}
		}
	}
}

// pod is a running pod.
type pod struct {
	ip         string
	containers map[string]container // by their names in the manifest
	workload   workload
}

// play runs "podman kube play" on manifests that have one Deployment or Pod. The pod gets the DNS
// names in aliases, in place of Services.
func play(t *testing.T, manifests string, aliases ...string) pod {
	t.Helper()
	p := pod{containers: map[string]container{}}
	for dec := yaml.NewDecoder(strings.NewReader(manifests)); ; {
		var w workload
		if err := dec.Decode(&w); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			t.Fatal(err)
		}
		if w.Kind == "Deployment" {
			p.workload = w
		}
	}
	// podman 4.3 publishes every containerPort, so a second replica could not start. It also does not
	// decode the files of a Secret, so they come from a ConfigMap of the same name.
	manifests = regexp.MustCompile(`(?m)^  replicas: \d+`).ReplaceAllString(manifests, "  replicas: 1")
	manifests = regexp.MustCompile(`secret:(\s+)secretName:`).ReplaceAllString(manifests, "configMap:${1}name:")

	network := redisNetwork
	if len(aliases) > 0 {
		network += ":alias=" + strings.Join(aliases, ",alias=")
	}
	cmd := exec.Command("podman", "kube", "play", "--network", network, "-")
	cmd.Stdin = strings.NewReader(manifests)
	id := regexp.MustCompile(`Pod:\s+(\w+)`).FindStringSubmatch(mustOutput(t, cmd))[1]
	t.Cleanup(func() {
		for name, c := range p.containers {
			if t.Failed() {
				t.Logf("log of %s at %s:\n%s", name, p.ip, c.log())
			}
		}
		// podman cannot delete the pod's cgroups, which here are plain directories with files.
		cgroups, _ := filepath.Glob("/sys/fs/cgroup/*/libpod_parent/" + id + "/*")
		for _, dir := range cgroups {
			_ = os.RemoveAll(dir) // "pod rm" reports what is left
		}
		runEngine(t, "pod", "rm", "--force", "--time", "0", id)
		runEngine(t, "volume", "prune", "--force") // the next ConfigMap may have the same name
	})
	for name := range strings.FieldsSeq(runEngine(t, "ps", "--all", "--filter", "pod="+id, "--format", "{{.Names}}")) {
		if short := name[strings.LastIndex(name, "-")+1:]; short == "infra" {
			p.ip = container(name).ip(t)
		} else {
			p.containers[short] = container(name)
		}
	}
	return p
}

// terminate stops the pod as a kubelet does: all containers at once, each with its preStop hook and
// then TERM. onTerm is called just before a container gets TERM.
func (p pod) terminate(t *testing.T, onTerm func(name string)) {
	t.Helper()
	spec := p.workload.Spec.Template.Spec
	var wg sync.WaitGroup
	for _, c := range spec.Containers {
		wg.Go(func() {
			var err error
			if hook := c.Lifecycle.PreStop; hook.Exec.Command != nil {
				_, err = p.containers[c.Name].exec(hook.Exec.Command...)
			} else if hook.Sleep.Seconds != "" {
				err = exec.Command("sleep", hook.Sleep.Seconds).Run()
			}
			if err != nil {
				t.Errorf("the preStop hook of %s failed: %v", c.Name, err)
			}
			onTerm(c.Name)
			if _, err := tryEngine("stop", "--time", spec.GracePeriod, string(p.containers[c.Name])); err != nil {
				t.Error(err)
			}
		})
	}
	wg.Wait()
	for name, c := range p.containers {
		if code := c.inspect(t, "{{.State.ExitCode}}"); code != "0" {
			t.Errorf("%s exited with %s, want 0", name, code)
		}
	}
}
