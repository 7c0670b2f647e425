apiVersion: v1
kind: Service
metadata:
  name: holdfast
spec:
  selector: {app.kubernetes.io/name: holdfast}
  ports:
    - {name: redis, port: 6379, targetPort: redis}
---
# For Prometheus only.
apiVersion: v1
kind: Service
metadata:
  name: holdfast-metrics
  labels: {app.kubernetes.io/component: metrics}
spec:
  selector: {app.kubernetes.io/name: holdfast}
  clusterIP: None
  publishNotReadyAddresses: true
  ports:
    - {name: health, port: 9121, targetPort: health}
