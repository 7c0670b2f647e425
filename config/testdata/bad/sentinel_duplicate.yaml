sentinel:
  addresses:
    - Redis-1.internal:26379
    - 127.0.0.1:26379
    - redis-1.internal.:26379
    - '[::ffff:127.0.0.1]:26379'
listeners:
  - {address: 127.0.0.1:6379, master: mymaster}
