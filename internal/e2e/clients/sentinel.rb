# Test client that uses redis-rb in Sentinel mode. See the
# sentinelLibrary type in sentinel_client_test.go for what it must do.
require "redis"

$stdout.sync = true
$stdin_closed = false

def report(line)
  $stdout.write("#{line}\n")
end

def connect(role)
  host, port = ARGV[0], ARGV[1].to_i
  password = ENV["SENTINEL_PASSWORD"] unless ENV["SENTINEL_PASSWORD"].empty?
  # A retry would hide an error.
  Redis.new(url: "redis://mymaster", sentinels: [{ host: host, port: port, password: password }], role: role, reconnect_attempts: 0)
end

def write(client, key, count)
  n = 0
  while count.zero? ? !$stdin_closed : n < count
    n += 1
    begin
      client.rpush(key, n)
      report("ack #{key} #{n}")
    rescue Redis::BaseError => e
      report("error #{key}: #{e.inspect}")
    end
    sleep 0.02
  end
end

report("version #{Redis::VERSION}")
threads = $stdin.each_line.map do |line|
  Thread.new(*line.split) do |action, key, count|
    client = connect(action == "read" ? :slave : :master)
    action == "read" ? report("value #{key} #{client.get(key)}") : write(client, key, count.to_i)
    client.close
  end
end
$stdin_closed = true
threads.each(&:join)
