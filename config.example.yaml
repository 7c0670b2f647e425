# The configuration of holdfast, with every key.
#
#   holdfast check -c config.example.yaml    lists all faults at once
#   holdfast run -c config.example.yaml
#
# A line like "key: value" is in effect. If the key has a default, the value
# here is that default, and the line may be omitted. A line like "#key: value"
# shows a key that has no effect unless it is set.
#
# Units: a duration is 1500ms, 30s or 5m. A size is a number of bytes, or one
# with KB, MB, GB (thousands) or KiB, MiB, GiB (1024s).
#
# Addresses are host:port. Those of listeners, health and Sentinels may be
# go-sockaddr templates: '{{ GetInterfaceIP "eth0" }}:6379'.
#
# Variables: ${NAME} in a value is replaced by that environment variable, which
# must be set and not empty. Inside [...] or {...}, put quotes around the value.
# A password is expanded only if ${NAME} is its whole value, and notify commands
# are not expanded. Any other $ stays as typed.
#
# Secrets: a password is in this file, in a file of its own (password_file: one
# line; a relative path starts at the working directory) or in the environment.
# It is never printed or logged. A changed password_file is in use within two
# seconds. Put single quotes around a password in this file: YAML gives a meaning
# to #, &, ! and other characters.
#
# The environment sets what this file does not. It is an error if both set the
# same value. An empty variable counts as unset.
#
#   HOLDFAST_SENTINEL_USERNAME, _PASSWORD, _PASSWORD_FILE    sentinel.username ...
#   HOLDFAST_REDIS_USERNAME, _PASSWORD, _PASSWORD_FILE       redis.username ...
#   HOLDFAST_SENTINELS      sentinel.addresses, separated by commas
#   HOLDFAST_RELEASE        failover.release
#   HOLDFAST_HEALTH         health.address
#   HOLDFAST_LOG_LEVEL      log.level
#
# If this file has no listener, the environment can define one. With
# HOLDFAST_SENTINELS and HOLDFAST_MASTER, no file is needed at all.
#
#   HOLDFAST_MASTER         its master
#   HOLDFAST_LISTEN         its address; default: 0.0.0.0:6379
#   HOLDFAST_LISTEN_PASSWORD, HOLDFAST_LISTEN_PASSWORD_FILE, HOLDFAST_TRUST

# The Sentinels, which tell holdfast who the master is.
sentinel:
  # One that answers is enough, because holdfast finds the others through it.
  # List all of them, so that holdfast can start while any of them is down.
  addresses:
    - 127.0.0.1:26379
    - 127.0.0.1:26380
    - 127.0.0.1:26381
  # The login at the Sentinels, if they require one (their own requirepass or ACL;
  # not the password of Redis). Without username: the default user. Unset: no login.
  #username: holdfast
  #password: secret
  #password_file: /run/secrets/sentinel
  # TLS to the Sentinels, with the same keys as redis.tls below. Unset: no TLS.
  #tls:
    #enabled: true
    #ca_file: /etc/holdfast/ca.pem
    #cert_file: /etc/holdfast/client.pem
    #key_file: /etc/holdfast/client.key
    #server_name: sentinel.internal
  # How often each Sentinel is polled, 100ms to 1m. Its events arrive earlier; a lost
  # event is noticed with the next poll.
  poll_interval: 1s
  # The limit for one dial, one question or one proof of a role, 50ms to 1m. A peer
  # that has not answered by then counts as silent.
  timeout: 1s
  # Replaces announced addresses that holdfast cannot reach (NAT, containers):
  # announced: reachable, either host for host or host:port for host:port.
  # Unset: holdfast can reach all announced addresses.
  #address_map:
    #10.0.0.1:6379: 192.0.2.1:16379
    #redis-1.internal: 192.0.2.1

# holdfast's own login at the Redis nodes. It proves who is master, and serves the
# clients of listeners with trust or a password. Unset: holdfast does not log in; if
# Redis requires a password, each client's connection proves the role.
redis:
  # Without username: the default user.
  #username: holdfast
  #password: secret
  #password_file: /run/secrets/redis
  # TLS to the nodes, 1.2 or later. Not for mode tunnel, whose clients speak TLS with
  # the nodes themselves. Unset: no TLS.
  #tls:
    #enabled: true
    # PEM: the authorities that sign the nodes' certificates. Unset: those that the
    # system trusts.
    #ca_file: /etc/holdfast/ca.pem
    # PEM: holdfast's certificate and key, for nodes with tls-auth-clients. All TLS files
    # are checked for changes every second; no restart is needed. Unset: no certificate.
    #cert_file: /etc/holdfast/client.pem
    #key_file: /etc/holdfast/client.key
    # The name in the nodes' certificates. Unset: the host that the Sentinels
    # announce, before or after sentinel.address_map, or the address it resolves to.
    #server_name: redis.internal

# The addresses that applications connect to; at least one.
listeners:
  # :6379 and 0.0.0.0:6379 mean all addresses of the machine, IPv4 and IPv6. With port 0,
  # the system chooses a port.
  - address: 127.0.0.1:6379
    # The name of the master at the Sentinels.
    master: mymaster
    # master: the master serves the clients, and replicas answer reads if "reads" says
    # so. replica: only replicas serve the clients, and refuse writes with -READONLY.
    # While there is no replica, commands wait for hold.max_wait. (docs/replicas.md)
    role: master
    # shared: clients share a few connections to the master. A client gets its own while
    # its connection has a special state (MULTI, WATCH, SUBSCRIBE, a blocking command
    # ...). dedicated: every client has its own connection to the master. In both modes,
    # sessions continue after a failover. tunnel: bytes are forwarded without being
    # understood, and a failover closes the clients.
    mode: shared
    # Replaces hold.max_wait for this listener. Set it below the timeout of a library that
    # keeps its connection after a timeout, such as Redisson, Lettuce and
    # StackExchange.Redis (docs/compatibility.md#timeouts). Unset: hold.max_wait.
    #max_wait: 2s
    # Which nodes answer commands that only read: master, or replicas. A client still
    # reads its own writes, and never older data than it has already read
    # (docs/replicas.md). replicas requires mode shared.
    reads: master
    # session: as described above. With role: replica, one replica serves all clients, so
    # that nobody reads older data again while that replica lives. eventual: any replica
    # may answer, whatever data it has.
    consistency: session
    # How far a replica may be behind the master, and for how long, to be read from: 10MB,
    # 5s, or "10MB, 5s". The minimum time is 2s. 0: any distance, as long as the master
    # says that the replica follows.
    max_lag: 0
    # Replicas that are read from first; the others are used if none of these is fit.
    # Addresses as the Sentinels announce them (after sentinel.address_map), with or
    # without port, or networks. Unset: no preference.
    #prefer: [10.0.1.0/24, 10.0.2.5, 10.0.3.5:6379]
    # Whether replicas with replica-priority 0, which are never promoted, are not read
    # from, for example because they make backups.
    skip_priority_0: false
    # Which nodes must have a write before its client gets the reply. master: only the
    # master; if it crashes, writes that it has not replicated yet are lost. A number, or
    # all: so many replicas, or all that follow the master. Other clients do not wait.
    # Not in mode tunnel.
    acknowledge: master
    # After this time, the client gets -UNCERTAIN: the write was executed, but may not be
    # replicated. 50ms to 1m.
    acknowledge_timeout: 1s
    # What happens to writes once the master has had too few replicas for that long.
    # refuse: they get -NOREPLICAS and are not executed. continue: the master's reply is
    # enough.
    acknowledge_without: refuse
    # Writes get -NOREPLICAS while an older write has existed only on the master for longer
    # than this, 50ms to 1m. So a crash of the master loses no more than that. Not in mode
    # tunnel. Unset: no limit.
    #max_unreplicated: 500ms
    # Another login at the nodes for this listener. Not in mode tunnel. Unset: the login
    # under redis above.
    #redis:
      #username: app
      #password: secret
      #password_file: /run/secrets/app
    # The password that clients must send to holdfast, instead of one of Redis. Not in
    # mode tunnel. Unset: clients log in to Redis, and holdfast forwards their logins. A key
    # without a value counts as unset, with a warning.
    #password: secret
    #password_file: /run/secrets/clients
    # true: clients need no password, and use holdfast's own login at the nodes: the
    # password under redis or, without one, the user that redis.tls.cert_file names
    # (tls-auth-clients-user). Not together with password, and not in mode tunnel.
    trust: false
    # TLS to clients, 1.2 or later. Not in mode tunnel. Unset: no TLS.
    #tls:
      # PEM: the certificate, followed by intermediate certificates, and its key. A renewed
      # certificate is used within a second; no restart is needed.
      #cert_file: /etc/holdfast/server.pem
      #key_file: /etc/holdfast/server.key
      # PEM: clients must have a certificate of one of these authorities. Unset: clients
      # need no certificate.
      #client_ca_file: /etc/holdfast/clients.pem

# What happens to commands while there is no master.
hold:
  # How long a command waits before it gets -MASTERDOWN and is not executed. 0 to 1h; 0:
  # it is refused at once. If only a connection to the master is missing, commands may
  # wait for at least sentinel.timeout. auto: 30s, or 15s more than the Sentinels need to
  # notice a crash (down-after-milliseconds), whichever is longer.
  max_wait: auto
  # The limit for the waiting commands of all clients together, at least 64KiB. Above it,
  # the clients with the most waiting data get -MASTERDOWN. The same limit applies to
  # replies that clients do not read, and to subscriptions, open transactions and incomplete
  # commands. Above those, the clients with the most are closed.
  max_bytes: 256MiB

# What happens around a failover.
failover:
  # When a promoted replica gets commands. confirmed: when it says that it is master and
  # a Sentinel's configuration names it. promoted: as soon as it says so itself, about 1s
  # earlier; if the leading Sentinel dies in that second, writes can be lost.
  release: confirmed
  # Commands are held from the moment when the Sentinels elect a leader, 0.1 to 0.2s
  # before it promotes a replica. If no replica was promoted after this time, and the old
  # master still proves its role, it serves again. 100ms to 10m.
  fence_timeout: 5s
  # What to do if the data of a new or restarted master do not continue those of before,
  # because the node was restarted empty or from an older snapshot, or belongs to another
  # group whose Sentinels have mixed with these. warn: serve it, and report it in the log,
  # metrics and status. require: serve no client until holdfast is restarted or reloaded
  # with warn, which accepts the master, or until a master continues the data that were
  # served last.
  lineage: warn
  # true: hold commands as soon as fewer Sentinels than the quorum answer. false: only if
  # the master has lost its replicas, too, so that a failure of the Sentinels alone
  # affects no client.
  require_quorum: false
  # true: after a failover, if the old master still says that it is master, make it a
  # replica of the new one, save that and close its clients (REPLICAOF, CONFIG REWRITE and
  # CLIENT KILL in one MULTI, with the login under redis). Sentinel does it about 10s later, and
  # what other clients write there until then is lost. holdfast does it only when all
  # Sentinels that answer name the new master and none leads a failover, and only with
  # proof that nothing else is lost: it is the same process (run id), a newer epoch has
  # replaced it, and the new master continues its data. Otherwise holdfast leaves both
  # nodes alone and reports a trouble.
  demote_old_master: false
  # What happens to blocking commands that take or write something (BLPOP, BLMOVE,
  # XREADGROUP BLOCK ...) if the master is lost while they wait. true: they continue to
  # wait on the new master for the rest of their time, as if the client had repeated them
  # after an error. An element that the old master took for a lost reply is gone. false:
  # they get -UNCERTAIN, and the client decides.
  reissue_blocking: true

# Limits for what holdfast uses.
limits:
  # Clients of all listeners together, 1 to 1000000. More are refused. Each client needs a
  # file descriptor, and a second one while it has its own connection to the master.
  max_clients: 10000
  # Replies that one client has not read yet, 4KiB to 1GiB. Above this, holdfast stops
  # reading from the client's connection to Redis until the client reads.
  client_buffer: 1MiB
  # Unanswered commands of one client that are kept, so that they can be sent again after a
  # failover if that is safe, 4KiB to 1GiB. Longer commands are not kept and not sent again.
  replay_bytes: 1MiB
  # Event loops, up to 256. 0: one up to 3 cores, else one for every two cores, at most 4.
  loops: 0

# The shutdown after SIGTERM.
drain:
  # How long clients may take to finish a command or transaction before they are closed.
  # All others are served meanwhile, and then have up to 1s more. 0 to 1h.
  timeout: 10s

# A reload after SIGHUP: a new process takes over the clients.
handover:
  # How long the old process keeps the TLS connections of clients that the new one serves,
  # and serves clients that cannot move. After that, these clients must reconnect. 0 to
  # 168h.
  linger: 1h
  # With the following keys on both nodes, client connections move along with a virtual
  # address in a planned move (TERM, holdfast yield, the return of a node with a higher
  # priority). This is the address, host:port, where this node listens to the others.
  # Unset: the clients are closed and must reconnect.
  #address: '{{ GetInterfaceIP "eth0" }}:9122'
  # These addresses of all nodes, with or without this one.
  #peers: [10.0.0.1:9122, 10.0.0.2:9122]
  # PEM: the authority that signs the nodes' certificates. TLS is required, because
  # sessions and passwords of clients are transferred.
  #ca_file: /etc/holdfast/nodes-ca.pem
  # PEM: this node's certificate and key, for both directions. The certificate must be
  # valid for the host of this node in peers.
  #cert_file: /etc/holdfast/node.pem
  #key_file: /etc/holdfast/node.key

# Probes, metrics and the status page, over HTTP without a password. Use an address that
# only operators and their tools can reach.
health:
  # "": no HTTP server. With port 0, the system chooses a port.
  address: 127.0.0.1:9121

# Virtual addresses, which one node at a time owns. The protocol is VRRP, compatible with
# keepalived. There is one entry for each VRRP instance, which must be the same on all its
# nodes, unless stated otherwise. It needs the capabilities NET_ADMIN and
# NET_RAW, but not root. Unset: no virtual addresses.
#vip:
  # The name of the instance in logs, metrics and status.
  #- name: redis
    # The interface for the addresses, or a template that finds it by its network:
    # '{{ GetAllInterfaces | include "network" "10.0.0.0/24" | exclude "size" "1" | attr "name" }}'
    #interface: eth0
    # The addresses that applications connect to, all IPv4 or all IPv6, at most 64. A
    # length like /24 is ignored: each address is added as /32 or /128.
    #addresses: [10.0.0.100]
    # 1 to 255. No other VRRP instance on the network may have the same.
    #router_id: 51
    # Differs between the nodes: the node with the highest priority owns the addresses. 1
    # to 254, or 255 for one node that takes them at its start without waiting for others.
    # Unset: 100.
    #priority: 100
    # How often the owner says that it is alive. After a little more than three intervals
    # of silence, the next node takes over. Whole seconds up to 255s in version 2, hundredths
    # of a second up to 40.95s in version 3. Below 1s, two nodes can own an address for a
    # moment after a crash, because the kernel counts the lifetime of addresses in seconds.
    # Unset: 1s.
    #advert_interval: 1s
    # The version of VRRP: 2, or 3 for shorter intervals and for IPv6. Unset: 2.
    #version: 2
    # Only in version 2 (keepalived's auth_type PASS), at most 8 bytes. It is readable in
    # every packet, so it prevents mistakes, not attacks. Unset: no password.
    #password: secret
    #password_file: /run/secrets/vrrp
    # The address that adverts are sent from, or a template for it. It differs between the
    # nodes. Unset: the first address of the interface.
    #source: '{{ GetInterfaceIP "eth0" }}'
    # The addresses of all nodes, with or without this one. Adverts are sent to each of
    # them, and accepted only from them. Unset: multicast.
    #peers: [10.0.0.1, 10.0.0.2]
    # false: the owner keeps the addresses while it lives and is fit, even if a node with a
    # higher priority returns. Unset: true.
    #preempt: true
    # How long a node that returns waits before it takes the addresses from an owner with a
    # lower priority, 0 to 1000s. Requires preempt. Unset: 0s.
    #preempt_delay: 0s
    # Added to the priority if the Redis master has run on this node for 10s. The sum is at
    # most 254. Requires preempt. Unset: 0.
    #prefer_local_master: 50
    # The checksum of adverts in version 3 over IPv4; both are accepted. pseudo: as in RFC
    # 5798 and in every keepalived. plain: as in RFC 9568. Unset: pseudo.
    #checksum: pseudo
    # Commands that run when this node becomes the owner, is ready to, cannot, or stops: a
    # program and its arguments, separated by spaces or as a list, without a shell. Their
    # environment has PATH, state and reason. Unset: no command.
    #notify_master: /usr/local/bin/notify master
    #notify_backup: [/usr/local/bin/notify, backup]
    #notify_fault: /usr/local/bin/notify fault
    #notify_stop: /usr/local/bin/notify stop
    # true: these commands get holdfast's capabilities, with which they can change routes,
    # for example. Unset: false.
    #notify_capable: false

log:
  # debug, info, warn or error.
  level: info
  # json, console, or auto: console if stderr is a terminal, else json.
  format: auto
  # Commands that take longer than this are listed by "holdfast slowlog", with the client
  # that sent them. 0: none.
  slow_commands: 100ms
