sentinel: {addresses: [10.0.0.1, ':26380']}
listeners:
  - {address: 127.0.0.1:6379, master: mymaster}
