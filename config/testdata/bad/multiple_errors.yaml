sentinel:
  adresses: [127.0.0.1:26379]
  poll_interval: 100
listeners:
  - address: ::1:6379
    mode: pooled
    trust: yes
  - master: mymaster
hold:
  max_wait: 2h
log: {level: loud, level: quiet}
