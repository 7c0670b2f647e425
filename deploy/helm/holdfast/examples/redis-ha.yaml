# For the chart redis-ha (DandyDeveloper), installed in the same namespace with:
#
#   helm install redis dandydev/redis-ha --set auth=true --set redisPassword=...
#
# If its networkPolicy is enabled, admit holdfast's pods in its networkPolicy.ingressRules.
sentinel:
  # One Service for each pod. The nodes announce the IP addresses of these Services.
  addresses:
    - redis-redis-ha-announce-0:26379
    - redis-redis-ha-announce-1:26379
    - redis-redis-ha-announce-2:26379
  # Its redis.masterGroupName.
  masterSet: mymaster
  # With its sentinel.auth=true, and authKey and envFrom as in redis-ha-tls.yaml:
  #auth:
  #  existingSecret: redis-redis-ha-sentinel
  #  existingSecretPasswordKey: SENTINELAUTH

# Remove this with its default, auth=false.
auth:
  existingSecret: redis-redis-ha
  existingSecretPasswordKey: auth
