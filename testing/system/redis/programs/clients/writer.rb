# Adds numbers to a set by redis-rb, and prints those that were acknowledged.
require "redis"

key, *hosts = ARGV
$stdout.sync = true
sentinels = hosts.map { |host| { host: host, port: 26379 } }
redis = Redis.new(url: "redis://mymaster", sentinels: sentinels, role: :master, password: "data", timeout: 1)
(0..).each do |number|
  redis.sadd(key, [number])
  puts number
rescue Redis::BaseError => error
  warn error.inspect
ensure
  sleep 0.01
end
