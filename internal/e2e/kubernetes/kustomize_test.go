package kubernetes

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"holdfast/config"
)

// overlay builds an overlay of the base, with further lines for its kustomization.yaml.
func overlay(t *testing.T, lines string) objects {
	t.Helper()
	dir := t.TempDir()
	check(t, os.CopyFS(dir+"/base", os.DirFS(base)))
	writeFile(t, dir+"/overlay/kustomization.yaml", "resources: [../base]\n"+lines)
	return decode(t, mustRun(t, nil, "", "kubectl", "kustomize", dir+"/overlay"))
}

const withMonitoring = "components: [../base/monitoring]"

// without removes keys from all maps in value.
func without(value any, keys ...string) any {
	children := list(value)
	if m, ok := value.(map[string]any); ok {
		for _, key := range keys {
			delete(m, key)
		}
		for _, child := range m {
			children = append(children, child)
		}
	}
	for _, child := range children {
		without(child, keys...)
	}
	return value
}

// The base has its own selectors and takes its configuration from variables, because overlays rely
// on both. Everything else equals the chart's defaults.
func TestBaseAgreesWithChart(t *testing.T) {
	rendered := render(t, twoValues, "--set=networkPolicy.enabled=true,metrics.serviceMonitor.enabled=true", "--skip-tests")
	built := overlay(t, withMonitoring)

	want := rendered.config(t)
	want.Listeners[0].Announce = ""
	got, err := config.Parse(nil, func(name string) string {
		value, _ := at(built.find(t, "ConfigMap"), "data "+name).(string)
		return value
	})
	check(t, err)
	equal(t, "configuration", objects{got}, objects{want})

	for _, rule := range list(at(rendered.find(t, "NetworkPolicy"), "spec ingress")) {
		peers := list(at(rule, "from"))
		rule.(map[string]any)["from"] = peers[:len(peers)-1] // the last one is the test pod
	}
	without(at(rendered.find(t, "ServiceMonitor"), "spec"), "namespaceSelector", "app.kubernetes.io/name")
	specs := func(all objects) map[string]any {
		byName := make(map[string]any)
		for _, object := range all {
			if spec := at(object, "spec"); spec != nil {
				if at(spec, "type") == "ClusterIP" { // the default
					delete(spec.(map[string]any), "type")
				}
				byName[fmt.Sprint(at(object, "kind"), "/", at(object, "metadata name"))] = without(spec, strings.Fields(
					"app.kubernetes.io/instance annotations image imagePullPolicy args env envFrom volumes volumeMounts")...)
			}
		}
		return byName
	}
	equal(t, "objects", objects{specs(built)}, objects{specs(rendered)})
}
