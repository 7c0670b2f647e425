# Test client that uses redis-rb with default options. See the
# library type in clients_test.go for what it must do.
require "redis"

clients = 20.times.map do |i|
  client = Redis.new(host: ARGV[0], port: ARGV[1].to_i)
  key = "redis-rb-#{i}"
  client.set(key, key)
  raise key unless client.get(key) == key
  client
end
puts Redis::VERSION
$stdout.flush
$stdin.read
