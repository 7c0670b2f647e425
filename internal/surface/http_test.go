package surface

import (
	"encoding/json"
	"io"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"

	"holdfast/internal/rig"
)

var client = &http.Client{Timeout: rig.Timeout, Transport: &http.Transport{DisableKeepAlives: true}}

func request(t *testing.T, method, url string) *http.Response {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), method, url, nil)
	must(t, err)
	res, err := client.Do(req)
	must(t, err)
	return res
}

// listHTTP lists the routes of the server at address, and the JSON fields and metrics in them.
func listHTTP(t *testing.T, f facts, src *source, address string) {
	for _, path := range src.candidates("cmd/holdfast", `^(?:[A-Z]+ )?(/[a-z/_-]*)(?:\{\$\})?$`) {
		// The 405 response names the methods, so no POST has to be executed.
		res := request(t, http.MethodOptions, "http://"+address+path)
		res.Body.Close()
		for method := range strings.FieldsSeq(strings.ReplaceAll(res.Header.Get("Allow"), ",", " ")) {
			f.add("route %s %s", method, path)
			if method == http.MethodGet {
				listResponse(t, f, address, path)
			}
		}
	}
}

// listParameters lists query parameters that the server reads: it refuses an invalid value, and
// would ignore an unknown parameter.
func listParameters(t *testing.T, f facts, address string) {
	for _, c := range []struct{ method, path, other, name string }{
		{http.MethodGet, "/readyz", "", "master"},
		{http.MethodPost, "/switchover", "master=nonsense&", "dry_run"},
		{http.MethodPost, "/switchover", "master=nonsense&", "fence_writers"},
		{http.MethodPost, "/switchover", "master=nonsense&", "if_local"},
		{http.MethodPost, "/switchover", "master=nonsense&", "timeout"},
	} {
		res := request(t, c.method, "http://"+address+c.path+"?"+c.other+c.name+"=nonsense")
		res.Body.Close()
		if res.StatusCode != http.StatusOK {
			f.add("route %s %s with an invalid %s: %d", c.method, c.path, c.name, res.StatusCode)
		}
	}
}

func listResponse(t *testing.T, f facts, address, path string) {
	res := request(t, http.MethodGet, "http://"+address+path)
	defer res.Body.Close()
	kind, _, _ := strings.Cut(res.Header.Get("Content-Type"), ";")
	f.add("route GET %s returns %s", path, kind)
	if kind != "application/json" && path != "/metrics" {
		return
	}
	body, err := io.ReadAll(res.Body)
	must(t, err)
	if path == "/metrics" {
		listMetrics(f, string(body))
	} else {
		listJSON(f, path, string(body))
	}
}

// listJSON lists the path and type of each value in a document; nothing if it is not JSON.
func listJSON(f facts, name, document string) {
	var walk func(path string, value any)
	walk = func(path string, value any) {
		var kind string
		switch value := value.(type) {
		case nil:
			return
		case bool:
			kind = "boolean"
		case float64:
			kind = "number"
		case string:
			kind = "string"
		case []any:
			kind = "array"
			for _, element := range value {
				walk(path+"[]", element)
			}
		case map[string]any:
			kind = "object"
			for key, member := range value {
				if key == "x" || key == "1" { // a map that the probe has filled
					key = "*"
				}
				walk(path+"."+key, member)
			}
		}
		f.add("json %s $%s %s", name, path, kind)
	}
	var root any
	if json.Unmarshal([]byte(document), &root) == nil {
		walk("", root)
	}
}

// variableLabels have values that depend on the deployment or on what has happened.
var variableLabels = []string{
	"address", "commit", "event", "go", "interface", "listener", "master", "peer", "replica", "router_id", "sentinel", "version", "vip",
}

var (
	metricName = regexp.MustCompile(`^\w+`)
	labelPair  = regexp.MustCompile(`(\w+)="((?:[^"\\]|\\.)*)"`)
)

func listMetrics(f facts, page string) {
	for line := range strings.Lines(page) {
		if declared, ok := strings.CutPrefix(line, "# TYPE holdfast_"); ok {
			f.add("metric holdfast_%s", strings.Replace(strings.TrimSpace(declared), " ", " type ", 1))
		}
		name := metricName.FindString(line)
		if name == "" {
			continue
		}
		if prefix, _, _ := strings.Cut(name, "_"); prefix != "holdfast" {
			f.add("metric %s_*", prefix) // which ones there are depends on Go and the Prometheus client
			continue
		}
		for _, m := range labelPair.FindAllStringSubmatch(line, -1) {
			f.add("metric %s label %s", name, m[1])
			if m[2] != "x" && !slices.Contains(variableLabels, m[1]) {
				f.add("metric %s value %s", name, m[0])
			}
		}
	}
}
