# For Bitnami's chart redis, installed in the same namespace with:
#
#   helm install redis oci://registry-1.docker.io/bitnamicharts/redis --set sentinel.enabled=true
sentinel:
  # The names that the Sentinels announce.
  addresses:
    - redis-node-0.redis-headless.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}:26379
    - redis-node-1.redis-headless.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}:26379
    - redis-node-2.redis-headless.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}:26379
  masterSet: mymaster
  # The Sentinels have the same password as Redis, unless its auth.sentinel is false.
  auth:
    existingSecret: redis
    existingSecretPasswordKey: redis-password

auth:
  existingSecret: redis
  existingSecretPasswordKey: redis-password

# Its network policy requires this label if its networkPolicy.allowExternal is false.
podLabels:
  redis-client: "true"
