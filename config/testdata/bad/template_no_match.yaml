sentinel: {addresses: [127.0.0.1:26379]}
listeners:
  - {address: '{{ GetInterfaceIP "absent0" }}:6379', master: mymaster}
