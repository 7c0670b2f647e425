# Test client that uses redis-py with default options. See the
# library type in clients_test.go for what it must do.
import sys

import redis

clients = []
for i in range(20):
    client = redis.Redis(host=sys.argv[1], port=int(sys.argv[2]))
    key = b"redis-py-%d" % i
    client.set(key, key)
    assert client.get(key) == key
    clients.append(client)
print(redis.__version__, flush=True)
sys.stdin.read()
