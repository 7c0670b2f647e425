apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: holdfast
spec:
  selector:
    matchLabels: {app.kubernetes.io/name: holdfast}
  maxUnavailable: 1
  # No pod is ready while Redis is down. That must not block the drain of a node.
  unhealthyPodEvictionPolicy: AlwaysAllow
