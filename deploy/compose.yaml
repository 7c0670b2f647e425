# A trial setup with a master, two replicas, three Sentinels and holdfast:
#
#   make image && docker compose -f deploy/compose.yaml up -d
#   redis-cli -p 6379 SET key value        status page: http://127.0.0.1:9121
#   docker compose -f deploy/compose.yaml kill redis-1
#   docker compose -f deploy/compose.yaml start redis-1
#   docker compose -f deploy/compose.yaml down -v
#
# In production, give Redis a password, and run each Sentinel on its own machine. Without a
# password, the status page warns of listener-open, although the ports are published only on 127.0.0.1.
name: holdfast

# Addresses are fixed, because the name of a stopped container does not resolve. A Sentinel that
# waits for DNS enters TILT mode and starts no failover. If this network is in use, set
# TRIAL_NET to the first three numbers of another. With a new MAC address, as podman would give
# it, a restarted container is unreachable until the others' ARP entries expire.
networks:
  default:
    ipam:
      config:
        - subnet: ${TRIAL_NET:-172.29.79}.0/24

# Nodes and Sentinels save their roles in their configuration files, so each file is on a volume
# and is created only at the first start.
x-server: &server
  image: docker.io/library/redis:8
  user: redis
  restart: unless-stopped
  command:
    - sh
    - -c
    - |
      [ -s /data/redis.conf ] || echo "$$CONFIG" >/data/redis.conf
      exec redis-server /data/redis.conf $$OPTIONS

x-replica: &replica
  <<: *server
  environment:
    CONFIG: |
      protected-mode no
      appendonly yes
      repl-diskless-sync-delay 0
      replicaof ${TRIAL_NET:-172.29.79}.101 6379

x-sentinel: &sentinel
  <<: *server
  depends_on: [redis-1, redis-2, redis-3]
  environment:
    OPTIONS: --sentinel
    CONFIG: |
      sentinel monitor mymaster ${TRIAL_NET:-172.29.79}.101 6379 2
      sentinel down-after-milliseconds mymaster 3000
      sentinel failover-timeout mymaster 10000
      # Otherwise a Sentinel may learn of the replicas only after ten seconds.
      sentinel known-replica mymaster ${TRIAL_NET:-172.29.79}.102 6379
      sentinel known-replica mymaster ${TRIAL_NET:-172.29.79}.103 6379

services:
  redis-1:
    <<: *server
    environment:
      CONFIG: |
        protected-mode no
        appendonly yes
        repl-diskless-sync-delay 0
    volumes: ["redis-1:/data"]
    networks: {default: {ipv4_address: "${TRIAL_NET:-172.29.79}.101"}}
    mac_address: "02:42:00:00:01:01"
  redis-2:
    <<: *replica
    volumes: ["redis-2:/data"]
    networks: {default: {ipv4_address: "${TRIAL_NET:-172.29.79}.102"}}
    mac_address: "02:42:00:00:01:02"
  redis-3:
    <<: *replica
    volumes: ["redis-3:/data"]
    networks: {default: {ipv4_address: "${TRIAL_NET:-172.29.79}.103"}}
    mac_address: "02:42:00:00:01:03"

  sentinel-1:
    <<: *sentinel
    volumes: ["sentinel-1:/data"]
    networks: {default: {ipv4_address: "${TRIAL_NET:-172.29.79}.111"}}
    mac_address: "02:42:00:00:01:11"
  sentinel-2:
    <<: *sentinel
    volumes: ["sentinel-2:/data"]
    networks: {default: {ipv4_address: "${TRIAL_NET:-172.29.79}.112"}}
    mac_address: "02:42:00:00:01:12"
  sentinel-3:
    <<: *sentinel
    volumes: ["sentinel-3:/data"]
    networks: {default: {ipv4_address: "${TRIAL_NET:-172.29.79}.113"}}
    mac_address: "02:42:00:00:01:13"

  holdfast:
    image: holdfast
    pull_policy: never
    restart: unless-stopped
    depends_on: [sentinel-1, sentinel-2, sentinel-3]
    environment:
      HOLDFAST_SENTINELS: ${TRIAL_NET:-172.29.79}.111,${TRIAL_NET:-172.29.79}.112,${TRIAL_NET:-172.29.79}.113
      HOLDFAST_MASTER: mymaster
      HOLDFAST_HEALTH: 0.0.0.0:9121
    ports: ["127.0.0.1:6379:6379", "127.0.0.1:9121:9121"]
    # Longer than drain.timeout.
    stop_grace_period: 15s

volumes: {redis-1: {}, redis-2: {}, redis-3: {}, sentinel-1: {}, sentinel-2: {}, sentinel-3: {}}
