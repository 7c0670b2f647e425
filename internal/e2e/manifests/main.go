// Command manifests checks the Prometheus operator's objects on standard input against its API
// types, because an API server without the operator cannot. It is a separate module, so that
// holdfast does not inherit its dependencies.
package main

import (
	"errors"
	"fmt"
	"io"
	"os"

	monitoring "github.com/prometheus-operator/prometheus-operator/pkg/apis/monitoring/v1"
	"go.yaml.in/yaml/v3"
	strict "sigs.k8s.io/yaml"
)

// kinds maps each supported API version and kind to a constructor for its type.
var kinds = map[string]func() any{
	"monitoring.coreos.com/v1 PrometheusRule": func() any { return new(monitoring.PrometheusRule) },
	"monitoring.coreos.com/v1 ServiceMonitor": func() any { return new(monitoring.ServiceMonitor) },
}

func main() {
	if err := checkManifests(os.Stdin); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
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
