apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: holdfast
spec:
  selector:
    matchLabels: {app.kubernetes.io/component: metrics}
  endpoints:
    - {port: health, interval: 15s}
