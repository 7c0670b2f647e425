# For the chart redis-ha (DandyDeveloper), installed as release "redis" with these values:
#
#   auth: true
#   redisPassword: ...
#   redis:
#     port: 0
#     tlsPort: 6385
#     tlsReplication: true
#     envFrom: [{secretRef: {name: redis-redis-ha-sentinel}}]
#   sentinel: {port: 0, tlsPort: 26385, tlsReplication: true, auth: true, password: ..., authKey: SENTINELAUTH}
#   tls: {secretName: redis-tls}
#
# envFrom and authKey give its redis container the variable SENTINELAUTH. Without that, its stop
# hook cannot log in to Sentinel, and starts no failover.
sentinel:
  addresses:
    - redis-redis-ha-announce-0:26385
    - redis-redis-ha-announce-1:26385
    - redis-redis-ha-announce-2:26385
  masterSet: mymaster
  auth:
    existingSecret: redis-redis-ha-sentinel
    existingSecretPasswordKey: SENTINELAUTH

auth:
  existingSecret: redis-redis-ha
  existingSecretPasswordKey: auth

tls:
  enabled: true
  existingSecret: redis-tls
  certCAFilename: ca.crt
  certFilename: redis.crt
  certKeyFilename: redis.key
  # The nodes announce IP addresses, which their certificate is unlikely to contain.
  verify: ca
