// Package kubernetes has the tests of the Helm chart and the kustomize base in deploy. They use the
// real helm, kubectl and API server, but no kubelet, so no pod is started.
package kubernetes
