sentinel: {addresses: [127.0.0.1:26379]}
listeners:
  - {address: 127.0.0.1:6379, master: mymaster, role: arbiter}
  - {address: 127.0.0.1:6380, master: mymaster, role: replica, acknowledge: 1}
  - {address: 127.0.0.1:6381, master: mymaster, role: replica, max_lag: 5s}
