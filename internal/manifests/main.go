// Command manifests validates the Kubernetes manifests on standard input against the API types, and
// the Compose files named as arguments against the Compose schema. It is a separate module, so that
// holdfast does not inherit its dependencies.
package main

import (
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/compose-spec/compose-go/v2/schema"
	monitoring "github.com/prometheus-operator/prometheus-operator/pkg/apis/monitoring/v1"
	"go.yaml.in/yaml/v3"
	apps "k8s.io/api/apps/v1"
	core "k8s.io/api/core/v1"
	networking "k8s.io/api/networking/v1"
	policy "k8s.io/api/policy/v1"
	strict "sigs.k8s.io/yaml"
)

// kinds maps each supported API version and kind to a constructor for its type.
var kinds = map[string]func() any{
	"apps/v1 Deployment":                      func() any { return new(apps.Deployment) },
	"v1 ConfigMap":                            func() any { return new(core.ConfigMap) },
	"v1 Service":                              func() any { return new(core.Service) },
	"policy/v1 PodDisruptionBudget":           func() any { return new(policy.PodDisruptionBudget) },
	"networking.k8s.io/v1 NetworkPolicy":      func() any { return new(networking.NetworkPolicy) },
	"monitoring.coreos.com/v1 ServiceMonitor": func() any { return new(monitoring.ServiceMonitor) },
}

func main() {
	err := checkManifests(os.Stdin)
	for _, name := range os.Args[1:] {
		err = errors.Join(err, checkCompose(name))
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func checkCompose(name string) error {
	file, err := os.ReadFile(name)
	if err != nil {
		return err
	}
	var content map[string]any
	if err := yaml.Unmarshal(file, &content); err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	if err := schema.Validate(content); err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	fmt.Println(name, "is valid")
	return nil
}

// checkManifests validates a YAML stream of manifests. It rejects unknown fields and wrong types.
func checkManifests(r io.Reader) error {
	for dec := yaml.NewDecoder(r); ; {
		var content map[string]any
		if err := dec.Decode(&content); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
		kind := fmt.Sprint(content["apiVersion"], " ", content["kind"])
		text, err := yaml.Marshal(content)
		if err != nil {
			return err
		}
		newObject := kinds[kind]
		if newObject == nil {
			return fmt.Errorf("unsupported kind %s", kind)
		}
		if err := strict.UnmarshalStrict(text, newObject()); err != nil {
			return fmt.Errorf("%s: %w", kind, err)
		}
		fmt.Println(kind, "is valid")
	}
}
