package main

import (
	"fmt"
	"log"
	"os"
	"reflect"
	"slices"
	"strings"

	"holdfast/config"
)

// listVariables prints which keys each variable sets.
func listVariables(candidates []string) {
	const file = "./password"
	if err := os.WriteFile(file, []byte("secret"), 0o600); err != nil {
		log.Fatal(err)
	}
	// Most names are derived from the keys, so the source does not contain them.
	_, _ = config.Parse(nil, func(name string) string {
		if !slices.Contains(candidates, name) {
			candidates = append(candidates, name)
		}
		return ""
	})
	minimal := []string{"HOLDFAST_SENTINELS=192.0.2.1:1", "HOLDFAST_MASTER=m"}
	// User names and HOLDFAST_TRUST are rejected without a password.
	withLogins := append([]string{"HOLDFAST_SENTINEL_PASSWORD=p", "HOLDFAST_REDIS_PASSWORD=p"}, minimal...)
	for _, name := range candidates {
		if !strings.HasPrefix(name, "HOLDFAST_") {
			continue
		}
		for _, base := range [][]string{minimal, withLogins} {
			before, err := loadFromEnv(base...)
			if err != nil {
				log.Fatalf("the environment %s was rejected: %v", base, err)
			}
			for _, value := range []string{"192.0.2.1:2", "true", "promoted", "debug", file} {
				after, _ := loadFromEnv(append(base, name+"="+value)...) // most values are invalid for a given variable
				for key, v := range after {
					if !reflect.DeepEqual(v.Interface(), before[key].Interface()) {
						fmt.Println("env", name, "sets", key)
					}
				}
			}
		}
	}
	defaults, _ := loadFromEnv(minimal...) // accepted above
	fmt.Println("env HOLDFAST_LISTEN default", yamlText(defaults["listeners[].address"]))
}

// loadFromEnv loads the configuration from the given environment only.
func loadFromEnv(environment ...string) (map[string]reflect.Value, error) {
	os.Clearenv()
	for _, entry := range environment {
		name, value, _ := strings.Cut(entry, "=")
		os.Setenv(name, value)
	}
	cfg, err := config.Load("")
	if err != nil {
		return nil, err
	}
	return flatten(cfg), nil
}
