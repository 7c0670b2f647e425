sentinel: {addresses: [127.0.0.1:26379]}
listeners:
  - &first
    address: 127.0.0.1:6379
    master: mymaster
  - <<: first
    address: 127.0.0.1:6380
    master: mymaster
