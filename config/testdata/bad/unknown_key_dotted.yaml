sentinel: {addresses: [127.0.0.1:26379]}
listeners:
  - {address: 127.0.0.1:6379, master: mymaster}
"log.levle": debug
