package kubernetes

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"gopkg.in/yaml.v3"

	"holdfast/config"
	"holdfast/internal/testkit/pki"
	"holdfast/internal/testkit/redistest"
)

const (
	chart      = "../../../deploy/helm/holdfast"
	base       = "../../../deploy/kubernetes"
	twoValues  = "--set=sentinel.addresses=redis-sentinel:26379,sentinel.masterSet=mymaster"
	everything = "--values=testdata/everything.yaml"
)

// TestMain prefers the pinned programs of make deps to those on PATH, and hides the developer's
// cluster from them.
func TestMain(m *testing.M) {
	cache := cmp.Or(os.Getenv("XDG_CACHE_HOME"), filepath.Join(os.Getenv("HOME"), ".cache"))
	os.Setenv("PATH", filepath.Join(cache, "holdfast/tools")+":"+os.Getenv("PATH"))
	os.Setenv("KUBECONFIG", os.DevNull)
	for _, name := range []string{"HELM_NAMESPACE", "HELM_KUBEAPISERVER", "HELM_KUBECONTEXT", "HELM_DRIVER"} {
		os.Unsetenv(name)
	}
	os.Exit(m.Run())
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func writeFile(t *testing.T, path, text string) string {
	t.Helper()
	check(t, os.MkdirAll(filepath.Dir(path), 0o700))
	check(t, os.WriteFile(path, []byte(text), 0o600))
	return path
}

func readFile(t *testing.T, path string) string {
	t.Helper()
	data, err := os.ReadFile(path)
	check(t, err)
	return string(data)
}

// run runs a program in host, and returns its standard output. The error has all its output.
func run(t *testing.T, host *redistest.Host, stdin string, args ...string) (string, error) {
	t.Helper()
	redistest.RequirePrograms(t, args[0])
	var stdout, stderr bytes.Buffer
	cmd := exec.CommandContext(t.Context(), args[0], args[1:]...)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = strings.NewReader(stdin), &stdout, &stderr
	if err := host.InNamespace(cmd.Run); err != nil {
		return "", fmt.Errorf("%v: %w\n%s%s", args, err, &stdout, &stderr)
	}
	return stdout.String(), nil
}

func mustRun(t *testing.T, host *redistest.Host, stdin string, args ...string) string {
	t.Helper()
	out, err := run(t, host, stdin, args...)
	check(t, err)
	return out
}

// variants returns a helm flag for each set of values that must work.
func variants(t *testing.T) []string {
	files, _ := filepath.Glob(chart + "/examples/*")
	if len(files) == 0 {
		t.Fatal("the chart has no examples")
	}
	flags := []string{twoValues, everything}
	for _, file := range files {
		flags = append(flags, "--values="+file)
	}
	return flags
}

// objects are decoded manifests.
type objects []any

// render renders the chart as release holdfast in namespace apps.
func render(t *testing.T, flags ...string) objects {
	t.Helper()
	return decode(t, mustRun(t, nil, "", append([]string{"helm", "template", "holdfast", chart, "--namespace=apps"}, flags...)...))
}

func decode(t *testing.T, text string) (all objects) {
	t.Helper()
	for dec := yaml.NewDecoder(strings.NewReader(text)); ; {
		var object any
		err := dec.Decode(&object)
		if errors.Is(err, io.EOF) {
			return all
		}
		check(t, err)
		if object != nil {
			all = append(all, object)
		}
	}
}

func (all objects) String() string {
	var out strings.Builder
	for _, object := range all {
		text, _ := yaml.Marshal(object)
		fmt.Fprintf(&out, "---\n%s", text)
	}
	return out.String()
}

// find returns the first object of a kind.
func (all objects) find(t *testing.T, kind string) any {
	t.Helper()
	for _, object := range all {
		if at(object, "kind") == kind {
			return object
		}
	}
	t.Fatalf("there is no %s", kind)
	return nil
}

// split separates the objects that need the Prometheus operator.
func (all objects) split() (builtin, monitoring objects) {
	for _, object := range all {
		if at(object, "apiVersion") == "monitoring.coreos.com/v1" {
			monitoring = append(monitoring, object)
		} else {
			builtin = append(builtin, object)
		}
	}
	return builtin, monitoring
}

// at follows a path of keys and indexes, separated by spaces. It returns nil if nothing is there.
func at(value any, path string) any {
	for _, step := range strings.Fields(path) {
		if i, err := strconv.Atoi(step); err == nil && i < len(list(value)) {
			value = list(value)[i]
		} else {
			m, _ := value.(map[string]any)
			value = m[step]
		}
	}
	return value
}

func list(value any) []any {
	l, _ := value.([]any)
	return l
}

// mount writes the files that a pod's container would see below a temporary directory, and returns
// its configuration with the paths adjusted. A password is SECRET/KEY.
func (all objects) mount(t *testing.T, pod any) string {
	t.Helper()
	root := t.TempDir()
	ca, err := pki.New(t.TempDir(), "ca")
	check(t, err)
	check(t, ca.Issue("leaf"))
	for _, m := range list(at(pod, "containers 0 volumeMounts")) {
		for _, volume := range list(at(pod, "volumes")) {
			if at(volume, "name") != at(m, "name") {
				continue
			}
			for _, item := range list(at(volume, "secret items")) {
				key := at(item, "key").(string)
				content := fmt.Sprint(at(volume, "secret secretName"), "/", key)
				switch {
				case key == "ca.crt":
					content = readFile(t, ca.File("ca.pem"))
				case strings.HasSuffix(key, ".crt"):
					content = readFile(t, ca.File("leaf.pem"))
				case strings.HasSuffix(key, ".key"):
					content = readFile(t, ca.File("leaf.key"))
				}
				writeFile(t, filepath.Join(root, at(m, "mountPath").(string), at(item, "path").(string)), content)
			}
		}
	}
	return strings.ReplaceAll(at(all.find(t, "ConfigMap"), "data holdfast.yaml").(string), " /secrets/", " "+root+"/secrets/")
}

func (all objects) pod(t *testing.T) any { return at(all.find(t, "Deployment"), "spec template spec") }

// config loads the configuration as holdfast in the Deployment would.
func (all objects) config(t *testing.T) *config.Config {
	t.Helper()
	cfg, err := config.Parse([]byte(all.mount(t, all.pod(t))), func(string) string { return "" })
	check(t, err)
	if warnings := cfg.Warnings(); len(warnings) > 0 {
		t.Errorf("holdfast warns: %q", warnings)
	}
	return cfg
}

// equal compares the printed forms, so that types need no conversion.
func equal(t *testing.T, what string, got, want any) {
	t.Helper()
	if fmt.Sprint(got) != fmt.Sprint(want) {
		t.Errorf("%s:\n got %v\nwant %v", what, got, want)
	}
}
