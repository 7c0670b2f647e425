# For Bitnami's chart valkey, installed in the same namespace with:
#
#   helm install valkey oci://registry-1.docker.io/bitnamicharts/valkey --set sentinel.enabled=true
sentinel:
  # The names that the Sentinels announce.
  addresses:
    - valkey-node-0.valkey-headless.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}:26379
    - valkey-node-1.valkey-headless.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}:26379
    - valkey-node-2.valkey-headless.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}:26379
  # Its sentinel.primarySet.
  masterSet: myprimary
  # The Sentinels have the same password as Valkey, unless its auth.sentinel is false.
  auth:
    existingSecret: valkey
    existingSecretPasswordKey: valkey-password

auth:
  existingSecret: valkey
  existingSecretPasswordKey: valkey-password

# Its network policy requires this label if its networkPolicy.allowExternal is false.
podLabels:
  valkey-client: "true"
