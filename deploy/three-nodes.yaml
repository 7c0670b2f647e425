# Three identical machines. The virtual address and the master survive the loss of any one.
#
#   10.0.0.11, .12, .13    Redis (redis.conf), Sentinel (sentinel.conf), holdfast (this file)
#   10.0.0.100:6379        the address that applications connect to
#
# Install this file on all machines as /etc/holdfast/holdfast.yaml. Replace the
# addresses, eth0, and the password in password_file and in the two .conf files.
# Redis uses port 6380, because holdfast uses 6379.
#
# The tests in internal/e2e/guide run this file.

sentinel:
  addresses: [10.0.0.11:26379, 10.0.0.12:26379, 10.0.0.13:26379]
redis:
  # holdfast's own login, to check node roles. Clients use their own logins.
  password_file: /etc/holdfast/redis-password
listeners:
  # Listen on all addresses, including the virtual one while this machine owns it.
  - {address: "0.0.0.0:6379", master: mymaster}
vip:
  - name: redis
    interface: eth0
    addresses: [10.0.0.100]
    router_id: 51
    # All machines, including this one. In the firewall, allow IP protocol 112
    # (VRRP) only from these addresses.
    peers: [10.0.0.11, 10.0.0.12, 10.0.0.13]
    # Optional: move the address to the master's machine after 10s. This saves a network
    # hop per command, but closes the client connections after each failover.
    #prefer_local_master: 50
