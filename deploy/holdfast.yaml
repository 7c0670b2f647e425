# Every key is described in /usr/local/share/doc/holdfast/config.example.yaml.
# After a change, run "holdfast check" and "systemctl reload holdfast".

sentinel:
  addresses:
    - 127.0.0.1:26379
    - 127.0.0.1:26380
    - 127.0.0.1:26381

listeners:
  - address: 127.0.0.1:6379
    master: mymaster
