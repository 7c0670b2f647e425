# Turns every option on.
global:
  imageRegistry: registry.example.com
  imagePullSecrets: [global-pull]
  other: ignored
sentinel:
  addresses: "{{ .Release.Name }}-sentinel, [2001:db8::1]:26380"
  masterSet: "007"
  auth: {username: watcher, existingSecret: sentinel, existingSecretPasswordKey: "1234"}
auth: {username: proxy, existingSecret: "{{ .Release.Name }}-redis"}
tls: {enabled: true, existingSecret: redis-tls, certFilename: tls.crt, certKeyFilename: tls.key, serverName: redis.internal}
clients:
  auth: {existingSecret: clients}
  tls: {enabled: true, existingSecret: clients-tls, certCAFilename: ca.crt}
listener: {mode: dedicated, acknowledge: 1, networks: [10.0.0.0/8, "fd00::/8"]}
replicaPort:
  enabled: true
  listener: {max_lag: 10000000}
sentinelEndpoint:
  enabled: true
  auth: {existingSecret: endpoint}
config:
  sentinel: {poll_interval: 500ms}
  hold: {max_wait: 2m}
  failover: {reissue_blocking: false}
  limits: {max_clients: 1000000, replay_bytes: 16777216}
  drain: {timeout: 1m30s}
image:
  registry: overridden.example.com
  repository: tools/holdfast
  tag: "1.10"
  pullSecrets: [{name: pull}]
replicaCount: 3
clusterDomain: example.internal
commonLabels: {team: cache, cost-center: 12345678}
commonAnnotations: {owner: cache}
podLabels: {redis-client: true}
podAnnotations: {prometheus.io/port: 9121}
service:
  type: LoadBalancer
  ports: {redis: 7000, replicas: 7001, sentinel: 7002}
  nodePorts: {redis: 30079}
  annotations: {example.com/internal: true}
  externalTrafficPolicy: Local
  loadBalancerClass: example.com/balancer
  loadBalancerSourceRanges: [10.0.0.0/8]
  ipFamilyPolicy: RequireDualStack
  ipFamilies: [IPv6, IPv4]
resources:
  limits: {memory: 0.5Gi}
preStopSleepSeconds: 100
podSecurityContext: {runAsUser: 1000680000}
podAntiAffinityPreset: hard
affinity:
  nodeAffinity:
    requiredDuringSchedulingIgnoredDuringExecution:
      nodeSelectorTerms: [{matchExpressions: [{key: example.com/spot, operator: DoesNotExist}]}]
nodeSelector: {example.com/cache: true}
tolerations: [{key: cache, operator: Exists}]
topologySpreadConstraints: [{maxSkew: 1, topologyKey: topology.kubernetes.io/zone, whenUnsatisfiable: ScheduleAnyway}]
priorityClassName: system-cluster-critical
serviceAccountName: default
extraEnvVars: [{name: HOLDFAST_LOG_LEVEL, value: debug}]
extraVolumes: [{name: extra, emptyDir: {}}]
extraVolumeMounts: [{name: extra, mountPath: /extra}]
pdb: {minAvailable: 50%}
networkPolicy: {enabled: true, clients: []}
metrics:
  serviceMonitor:
    enabled: true
    namespace: monitoring
    additionalLabels: {release: prometheus}
    scrapeTimeout: 5s
    relabelings: [{sourceLabels: [__meta_kubernetes_pod_node_name], targetLabel: node}]
    metricRelabelings: [{sourceLabels: [__name__], regex: go_.*, action: drop}]
  prometheusRule:
    enabled: true
    namespace: monitoring
    additionalLabels: {release: prometheus}
    disabled: [HoldfastListenerOpen]
