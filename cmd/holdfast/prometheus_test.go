package main

import (
	"encoding/json"
	"fmt"
	"net/url"
	"os/exec"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/rig"
)

// prometheus is a running Prometheus server.
type prometheus struct {
	*testing.T
	address string
}

// startPrometheus starts a Prometheus that scrapes p every second and evaluates deploy/alerts.yaml
// without the "for" delays.
func startPrometheus(t *testing.T, p *process) prometheus {
	t.Helper()
	prom := prometheus{t, freeAddr(t)}
	rules := writeTempFile(t, regexp.MustCompile(`\n *for: .*`).ReplaceAllString(readRepoFile(t, "deploy/alerts.yaml"), ""))
	file := writeTempFile(t, fmt.Sprintf(`global: {scrape_interval: 1s, evaluation_interval: 1s}
scrape_configs: [{job_name: proxies, static_configs: [{targets: ["%s"]}]}]
rule_files: ["%s"]
`, p.health, rules))
	process, err := rig.StartProcess(nil, exec.Command("prometheus",
		"--config.file="+file, "--storage.tsdb.path="+t.TempDir(), "--web.listen-address="+prom.address))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(process.Kill)
	return prom
}

// await waits until a query has results and returns their labels.
func (p prometheus) await(query string) []map[string]string {
	p.Helper()
	for deadline := time.Now().Add(testTimeout); time.Now().Before(deadline); time.Sleep(100 * time.Millisecond) {
		_, body, err := rig.Get(p.Context(), nil, "http://"+p.address+"/api/v1/query?query="+url.QueryEscape(query))
		if err != nil {
			continue // Prometheus is still starting
		}
		var found struct {
			Error string
			Data  struct {
				Result []struct{ Metric map[string]string }
			}
		}
		err = json.Unmarshal([]byte(body), &found)
		if found.Error != "" {
			p.Fatalf("%s: %s", query, found.Error)
		}
		if err != nil || len(found.Data.Result) == 0 {
			continue
		}
		var labels []map[string]string
		for _, series := range found.Data.Result {
			labels = append(labels, series.Metric)
		}
		return labels
	}
	p.Errorf("no results for query %s", query)
	return nil
}

// checkDashboard checks that every variable and query in deploy/grafana.json returns data with the
// labels used in its legend. It returns the last query of each panel, by title.
func (p prometheus) checkDashboard() map[string]string {
	p.Helper()
	var dashboard struct {
		Templating struct {
			List []struct{ Type, Query string }
		}
		Panels []struct {
			Title   string
			Targets []struct{ Expr, LegendFormat string }
		}
	}
	if err := json.Unmarshal([]byte(readRepoFile(p.T, "deploy/grafana.json")), &dashboard); err != nil || len(dashboard.Panels) == 0 {
		p.Fatalf("%d panels, %v", len(dashboard.Panels), err)
	}
	expandVars := strings.NewReplacer("$job", "proxies", "$master", ".*", "$instance", ".*", "$__rate_interval", "1m")
	for _, v := range dashboard.Templating.List {
		if v.Type == "query" {
			p.await(regexp.MustCompile(`^label_values\((\w+)(?:\{(.*)\})?, (\w+)\)$`).ReplaceAllString(expandVars.Replace(v.Query), `$1{$3!="",$2}`))
		}
	}
	queries := make(map[string]string)
	for _, panel := range dashboard.Panels {
		for _, target := range panel.Targets {
			if !strings.Contains(target.Expr, `job="$job"`) {
				p.Errorf("%s: %s mixes the deployments of all jobs", panel.Title, target.Expr)
			}
			queries[panel.Title] = expandVars.Replace(target.Expr)
			found := p.await(strings.TrimSuffix(queries[panel.Title], " > 0"))
			for _, label := range regexp.MustCompile(`\{\{(\w+)\}\}`).FindAllStringSubmatch(target.LegendFormat, -1) {
				for _, labels := range found {
					if labels[label[1]] == "" {
						p.Errorf("%s: a result of %s has no label %s", panel.Title, target.Expr, label[1])
					}
				}
			}
		}
	}
	return queries
}

// A real Prometheus has data for the whole dashboard, and its alerts fire when the deployment
// breaks and when holdfast is killed.
func TestDashboardAndAlertsWorkInPrometheus(t *testing.T) {
	redistest.RequireRoot(t) // for CAP_NET_ADMIN
	redistest.RequirePrograms(t, "prometheus")
	if testing.Short() {
		t.Skip("starts processes")
	}
	c := redistest.New(t, redistest.Options{Replicas: 2, Sentinels: 3})
	p := startProcess(t, c, "hold: {max_wait: 1s}\nvip: [{name: redis, interface: nowhere7, addresses: [192.0.2.100], router_id: 51}]\n")
	p.awaitReadyz(t, 200, "ready")
	p.dial(t).expect(t, "PING", "+PONG") // a command name has no series until it is used
	prom := startPrometheus(t, p)
	if err := c.Failover(t.Context()); err != nil {
		t.Fatal(err)
	}
	panels := prom.checkDashboard()

	user := p.dial(t)
	user.expect(t, "SET key value", "+OK")
	for range 100 { // limits.max_clients
		p.dial(t)
	}
	master, err := c.Master(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	prom.await(fmt.Sprintf(`(%s) and on (address) holdfast_master_info{address=%q} and on () count(%[1]s) == 1`, panels["Master node"], master.Addr))
	for _, s := range c.Sentinels[1:] {
		s.Kill()
	}
	for _, n := range c.Nodes {
		if n != master {
			n.Kill()
		}
	}
	if err := master.Freeze(); err != nil {
		t.Fatal(err)
	}
	user.SendRaw("SET key other\r\n")
	prom.await("holdfast_commands_in_flight > 0")
	master.Kill()
	user.SendRaw("GET key\r\n")
	for _, want := range []string{"-UNCERTAIN", "-MASTERDOWN"} {
		if line, err := user.Frame(); !strings.HasPrefix(line, want) {
			t.Errorf("%q, %v; want %s", line, err, want)
		}
	}
	for _, name := range []string{
		"CommandsUncertain", "CommandsExpired", "MasterUnserved", "ClientsTurnedAway", "BoundNear",
		"ReplicaDown", "SentinelUnheard", "SentinelsMissing", "VipFault", "AddressOwners",
	} {
		prom.await(fmt.Sprintf(`ALERTS{alertname="Holdfast%s",alertstate="firing"}`, name))
	}

	p.signal(t, syscall.SIGKILL)
	prom.await(`ALERTS{alertname="HoldfastDown",alertstate="firing"} and on (job) ALERTS{alertname="HoldfastAbsent",alertstate="firing"}` +
		` and on (job) ALERTS{alertname="HoldfastAddressOwners",alertstate="firing",address="192.0.2.100"}`)
	prom.await("(" + panels["Serving"] + ") == 0")
}
