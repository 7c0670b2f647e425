# A trial setup with a master, two replicas, three Sentinels and holdfast:
#
#   make image && docker compose -f deploy/compose.yaml up
#   redis-cli -p 6379 SET key value        status page: http://127.0.0.1:9121
#   docker compose -f deploy/compose.yaml kill redis-1
#
# In production, give Redis a password and volumes, and run each Sentinel on its own machine. Without
# a password, the status page warns of listener-open, although the ports are published only on 127.0.0.1.
name: holdfast

x-redis: &redis
  image: redis:8
  restart: unless-stopped

x-sentinel: &sentinel
  <<: *redis
  depends_on: [redis-1, redis-2, redis-3]
  # Sentinel rewrites its configuration file, so create it only at the first start.
  command:
    - sh
    - -c
    - |
      [ -f /data/sentinel.conf ] || cat >/data/sentinel.conf <<END
      port 26379
      sentinel resolve-hostnames yes
      sentinel monitor mymaster redis-1 6379 2
      sentinel down-after-milliseconds mymaster 3000
      sentinel failover-timeout mymaster 30000
      END
      exec redis-server /data/sentinel.conf --sentinel

services:
  redis-1:
    <<: *redis
    command: [redis-server, --appendonly, "yes", --protected-mode, "no"]
  redis-2: &replica
    <<: *redis
    command: [redis-server, --appendonly, "yes", --protected-mode, "no", --replicaof, redis-1, "6379"]
  redis-3: *replica

  sentinel-1: *sentinel
  sentinel-2: *sentinel
  sentinel-3: *sentinel

  holdfast:
    image: holdfast
    restart: unless-stopped
    depends_on: [sentinel-1, sentinel-2, sentinel-3]
    environment:
      HOLDFAST_SENTINELS: sentinel-1:26379,sentinel-2:26379,sentinel-3:26379
      HOLDFAST_MASTER: mymaster
      HOLDFAST_HEALTH: 0.0.0.0:9121
    ports: ["127.0.0.1:6379:6379", "127.0.0.1:9121:9121"]
    # Longer than drain.timeout.
    stop_grace_period: 15s
