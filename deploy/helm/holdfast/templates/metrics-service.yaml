# The health port has no password, so it is not part of the Service that may be exposed.
apiVersion: v1
kind: Service
metadata: {{- include "holdfast.metadata" (dict "root" . "name" (include "holdfast.metricsName" .) "labels" (dict "app.kubernetes.io/component" "metrics")) | nindent 2 }}
spec:
  selector: {{- include "holdfast.selector" . | nindent 4 }}
  clusterIP: None
  publishNotReadyAddresses: true
  ports:
    - {name: health, port: 9121, targetPort: health}
