sentinel: {addresses: [127.0.0.1:26379]}
listeners:
  - {address: 'my+host:6379', master: mymaster}
