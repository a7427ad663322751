<?php
// Adds numbers to a set by phpredis, and prints those that were acknowledged.
$key = $argv[1];

function master(array $hosts): Redis {
    foreach ($hosts as $host) {
        try {
            $sentinel = new RedisSentinel($host, 26379, 0.25, null, 0, 0.25);
            if ($address = $sentinel->getMasterAddrByName('mymaster')) {
                $redis = new Redis();
                $redis->connect($address[0], (int) $address[1], 0.25, null, 0, 1);
                $redis->setOption(Redis::OPT_MAX_RETRIES, 0);
                $redis->auth('data');
                return $redis;
            }
        } catch (RedisException $error) {
            error_log($error->getMessage());
        }
    }
    throw new RedisException('no master');
}

for ($number = 0, $redis = null; ; $number++, usleep(10000)) {
    try {
        $redis ??= master(array_slice($argv, 2));
        if ($redis->sAdd($key, $number) === false) {
            throw new RedisException((string) $redis->getLastError());
        }
        echo $number, "\n";
    } catch (RedisException $error) {
        error_log($error->getMessage());
        $redis = null;
    }
}
