# For the chart redis-ha (DandyDeveloper), installed as release "redis" with these values:
#
#   auth: true
#   redis: {port: 0, tlsPort: 6385, tlsReplication: true}
#   sentinel: {port: 0, tlsPort: 26385, tlsReplication: true, auth: true}
#   tls: {secretName: redis-tls}
sentinel:
  addresses:
    - redis-redis-ha-announce-0:26385
    - redis-redis-ha-announce-1:26385
    - redis-redis-ha-announce-2:26385
  masterSet: mymaster
  auth:
    existingSecret: redis-redis-ha-sentinel
    existingSecretPasswordKey: sentinel-password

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
