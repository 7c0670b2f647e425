package main

import (
	"encoding"
	"fmt"
	"log"
	"reflect"
	"regexp"
	"strings"

	"gopkg.in/yaml.v3"

	"holdfast/config"
)

// settings maps key paths, such as "listeners[].mode", to values. Every list has one entry.
type settings map[string]any

// required are the keys without a default.
var required = settings{
	"sentinel.addresses":  []string{"192.0.2.1:1"},
	"listeners[].address": "192.0.2.1:2",
	"listeners[].master":  "m",
	"vip[].name":          "v",
	"vip[].interface":     "eth0",
	"vip[].addresses":     []string{"192.0.2.2"},
	"vip[].router_id":     1,
}

// prerequisites are settings that some values of other keys require.
var prerequisites = []settings{
	{},
	{"vip[].version": 3},
	{"listeners[].reads": "replicas"},
	{"listeners[].acknowledge": "all"},
}

var wordPattern = regexp.MustCompile(`^[a-z][a-z_-]*$`)

func listKeys(candidates []string) {
	cfg, err := parse(required)
	if err != nil {
		log.Fatalf("the minimal configuration was rejected: %v", err)
	}
	for key, v := range flatten(cfg) {
		for _, form := range valueForms(v.Type()) {
			fmt.Println("key", key, "takes", form)
		}
		if required[key] != nil {
			continue
		}
		fmt.Println("key", key, "default", yamlText(v))
		if v.Kind() == reflect.Bool || !wordPattern.MatchString(yamlText(v)) || accepts(key, "nonsense") {
			continue
		}
		for _, w := range candidates {
			if wordPattern.MatchString(w) && accepts(key, w) {
				fmt.Println("key", key, "takes the word", w)
			}
		}
	}
}

func accepts(key, value string) bool {
	for _, p := range prerequisites {
		if _, err := parse(required, p, settings{key: value}); err == nil {
			return true
		}
	}
	return false
}

// parse reads a configuration with these settings; later ones replace earlier ones.
func parse(layers ...settings) (*config.Config, error) {
	root := map[string]any{}
	for _, layer := range layers {
		for key, value := range layer {
			setPath(root, key, value)
		}
	}
	data, err := yaml.Marshal(root)
	if err != nil {
		return nil, err
	}
	return config.Parse(data, nil)
}

func setPath(section map[string]any, key string, value any) {
	first, rest, nested := strings.Cut(key, ".")
	if !nested {
		section[key] = value
		return
	}
	name, isList := strings.CutSuffix(first, "[]")
	var inner map[string]any
	switch existing := section[name].(type) {
	case map[string]any:
		inner = existing
	case []map[string]any:
		inner = existing[0]
	default:
		inner = map[string]any{}
		if section[name] = inner; isList {
			section[name] = []map[string]any{inner}
		}
	}
	setPath(inner, rest, value)
}

// flatten returns the values of a configuration by key path.
func flatten(cfg *config.Config) map[string]reflect.Value {
	values := map[string]reflect.Value{}
	var walk func(path string, v reflect.Value)
	walk = func(path string, v reflect.Value) {
		switch t := v.Type(); {
		case t.Kind() == reflect.Pointer && v.IsNil():
			walk(path, reflect.Zero(t.Elem()))
		case t.Kind() == reflect.Pointer:
			walk(path, v.Elem())
		case t.Kind() == reflect.Slice && isSection(t.Elem()):
			if v.Len() > 0 {
				walk(path+"[]", v.Index(0))
			}
		case isSection(t):
			for field, value := range v.Fields() {
				switch name, option, _ := strings.Cut(field.Tag.Get("yaml"), ","); {
				case option == "inline":
					walk(path, value)
				case field.IsExported() && name != "" && name != "-":
					walk(path+"."+name, value)
				}
			}
		default:
			values[path[1:]] = v
		}
	}
	walk("", reflect.ValueOf(cfg))
	return values
}

func isSection(t reflect.Type) bool { return t.Kind() == reflect.Struct && unmarshaler(t) == nil }

func unmarshaler(t reflect.Type) encoding.TextUnmarshaler {
	u, _ := reflect.New(t).Interface().(encoding.TextUnmarshaler)
	return u
}

// samples identify text-encoded types by the input that they accept, since type names may change.
var samples = map[string]string{
	"int": "2", "duration": "5s", "size": "5MiB", "ip": "192.0.2.1", "ip:port": "192.0.2.1:1", "network": "192.0.2.0/24",
}

// valueForms returns the kinds of values that a key of this type takes.
func valueForms(t reflect.Type) (all []string) {
	switch u := unmarshaler(t); {
	case u != nil && t.Kind() != reflect.String:
		for form, sample := range samples {
			if u.UnmarshalText([]byte(sample)) == nil {
				all = append(all, form)
			}
		}
	case t.Kind() == reflect.Slice || t.Kind() == reflect.Map:
		container := map[reflect.Kind]string{reflect.Slice: "list of ", reflect.Map: "map of "}[t.Kind()]
		for _, form := range valueForms(t.Elem()) {
			all = append(all, container+form)
		}
	default:
		all = []string{t.Kind().String()}
	}
	return all
}

// yamlText returns a value as YAML.
func yamlText(v reflect.Value) string {
	data, err := yaml.Marshal(v.Interface())
	if err != nil {
		log.Fatal(err)
	}
	return strings.Join(strings.Fields(string(data)), " ")
}
