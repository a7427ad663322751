# Sidekiq with Sentinel. See jobs.rs for the roles.
require "sidekiq"
require "uri"

# Debian pairs Sidekiq with a newer client library, which warns at each call.
Redis.silence_deprecations = true

# The worker is the command `sidekiq`, which loads this file without arguments.
role, *urls = Sidekiq.server? ? ["load", *ENV["URLS"].split] : ARGV
sentinels = urls.map { |url| URI(url) }.map { |url| { host: url.host, port: url.port } }
Sidekiq.redis = ENV["ONE_ADDRESS"] ? { url: urls[0] } : { url: "redis://mymaster", sentinels: sentinels, role: :master }

class Multiply
  include Sidekiq::Worker

  def perform(number)
    Sidekiq.redis { |redis| redis.hset("results", jid, number * 7) }
  end
end

case role
when "work"
  exec({ "URLS" => urls.join(" ") }, "sidekiq", "--require", File.expand_path(__FILE__), out: File::NULL)
when "enqueue"
  $stdout.sync = true
  1.step do |number|
    job = number % 10 == 0 ? Multiply.perform_in(0.1, number) : Multiply.perform_async(number)
    puts "#{job} #{number}"
  rescue Redis::BaseError => error
    warn error
  end
when "verify"
  ENV["JOBS"].lines.map(&:split).each do |job, number|
    sleep 0.05 until (result = Sidekiq.redis { |redis| redis.hget("results", job) })
    raise "#{job} returned #{result}" unless result.to_i == number.to_i * 7
  end
end
