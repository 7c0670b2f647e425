package kubernetes

import (
	"context"
	"fmt"
	"os/exec"
	"strings"
	"testing"
	"time"

	"holdfast/internal/testkit/pki"
	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/rig"
)

// startAPIServer starts a Kubernetes API server in a network namespace of its own, and points helm
// and kubectl to its namespace apps, which has the restricted pod security level.
func startAPIServer(t *testing.T) *redistest.Host {
	redistest.RequireRoot(t)
	redistest.RequirePrograms(t, "etcd", "kube-apiserver", "kubectl", "helm", "ip")
	host, err := redistest.NewHost("kubernetes")
	check(t, err)
	t.Cleanup(host.Close)
	mustRun(t, host, "", "ip", "link", "set", "lo", "up")

	dir := t.TempDir()
	ca, err := pki.New(dir, "ca")
	check(t, err)
	check(t, ca.Issue("server"))
	start := func(args ...string) *rig.Process {
		p, err := rig.StartProcess(host, exec.Command(args[0], args[1:]...))
		check(t, err)
		t.Cleanup(p.Kill)
		return p
	}
	start("etcd", "--data-dir="+dir+"/etcd", "--listen-client-urls=http://127.0.0.1:2379", "--advertise-client-urls=http://127.0.0.1:2379")
	key := writeFile(t, dir+"/accounts.key", mustRun(t, nil, "", "openssl", "ecparam", "-name", "prime256v1", "-genkey", "-noout"))
	server := start("kube-apiserver", "--etcd-servers=http://127.0.0.1:2379", "--tls-cert-file="+ca.File("server.pem"), "--tls-private-key-file="+ca.File("server.key"),
		"--token-auth-file="+writeFile(t, dir+"/tokens", "token,admin,admin,system:masters\n"),
		"--service-account-key-file="+key, "--service-account-signing-key-file="+key, "--service-account-issuer=https://127.0.0.1",
		"--advertise-address=127.0.0.1", "--endpoint-reconciler-type=none", "--service-cluster-ip-range=10.96.0.0/24,fd00::/120")

	t.Setenv("KUBECONFIG", writeFile(t, dir+"/kubeconfig", `
clusters: [{name: test, cluster: {server: "https://127.0.0.1:6443", certificate-authority: ca.pem}}]
users: [{name: test, user: {token: token}}]
contexts: [{name: test, context: {cluster: test, user: test, namespace: apps}}]
current-context: test
`))
	t.Setenv("KUBECACHEDIR", dir+"/cache")
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	check(t, server.Await(ctx, func() error {
		_, err := run(t, host, "", "kubectl", "get", "--raw=/readyz")
		return err
	}))
	// No controller runs that would create the account.
	mustRun(t, host, `---
{apiVersion: v1, kind: Namespace, metadata: {name: apps, labels: {pod-security.kubernetes.io/enforce: restricted, pod-security.kubernetes.io/warn: restricted}}}
---
{apiVersion: v1, kind: ServiceAccount, metadata: {name: default}}
`, "kubectl", "create", "-f", "-")
	return host
}

func TestAPIServer(t *testing.T) {
	host := startAPIServer(t)
	// For a Deployment, a violation of the pod security level is only a warning.
	apply := func(t *testing.T, all objects) error {
		_, err := run(t, host, all.String(), "kubectl", "apply", "--dry-run=server", "--validate=strict", "--warnings-as-errors", "-f", "-")
		return err
	}

	t.Run("accepts the chart", func(t *testing.T) {
		for _, values := range variants(t) {
			builtin, _ := render(t, values).split()
			if err := apply(t, builtin); err != nil {
				t.Errorf("%s: %v", values, err)
			}
		}
	})
	t.Run("accepts odd release names", func(t *testing.T) {
		for _, release := range []string{strings.Repeat("a", 53), strings.Repeat("a", 45) + "-holdfas", "cache.eu", "no"} {
			check(t, apply(t, decode(t, mustRun(t, nil, "", "helm", "template", release, chart, twoValues))))
		}
	})
	t.Run("accepts the base", func(t *testing.T) {
		mustRun(t, host, "", "kubectl", "apply", "--dry-run=server", "--validate=strict", "--warnings-as-errors", "-k", base)
	})
	t.Run("accepts the sidecar", func(t *testing.T) {
		for _, lifecycle := range []string{"null", "{preStop: {sleep: {seconds: 10}}}", "{preStop: {httpGet: {port: 80}}}"} {
			mustRun(t, host, fmt.Sprintf(redisStatefulSet, lifecycle), "kubectl", "create", "-f", "-")
			names := mustRun(t, host, "", "kubectl", "patch", "statefulset/redis", "--patch-file", sidecar, "--warnings-as-errors",
				"--output=jsonpath={.spec.template.spec.containers[?(@.lifecycle.preStop.exec)].name}")
			equal(t, "containers with a hook", names, "redis sentinel holdfast")
			mustRun(t, host, "", "kubectl", "delete", "statefulset/redis")
		}
	})
	t.Run("refuses what it should", func(t *testing.T) {
		for want, all := range map[string]objects{
			"violate PodSecurity": render(t, twoValues, "--skip-tests", "--set=containerSecurityContext.enabled=false"),
			"unknown field":       render(t, twoValues, "--set=podSecurityContext.runAsUsr=1"),
			"ServiceMonitor":      overlay(t, withMonitoring),
		} {
			if err := apply(t, all); !strings.Contains(fmt.Sprint(err), want) {
				t.Errorf("want an error with %q, got: %v", want, err)
			}
		}
	})
	t.Run("only a changed configuration rolls the pods", func(t *testing.T) {
		upgrade := func(flags ...string) string {
			mustRun(t, host, "", append([]string{"helm", "upgrade", "--install", "holdfast", chart, twoValues}, flags...)...)
			return mustRun(t, host, "", "kubectl", "get", "deployment/holdfast", "--output=jsonpath={.spec.template}")
		}
		first := upgrade()
		equal(t, "pod template", upgrade("--set=replicaCount=3,networkPolicy.enabled=true"), first)
		if upgrade("--set=config.log.level=debug") == first {
			t.Error("the pod template is the same with another configuration")
		}
		upgrade(everything, "--set=metrics.serviceMonitor.enabled=false,metrics.prometheusRule.enabled=false,service.ipFamilies={IPv4,IPv6}")
		mustRun(t, host, "", "helm", "uninstall", "holdfast")
		equal(t, "objects left", mustRun(t, host, "", "kubectl", "get", "deployments,services,configmaps,pdb,networkpolicies", "--output=name"), "")
	})
}
