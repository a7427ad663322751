"""redis-py's client-side cache answers repeated reads, and sees another replica's writes."""

import sys
import time

import redis
from redis.cache import CacheConfig

writer, observer = map(redis.from_url, sys.argv[1:3])
cached = redis.from_url(sys.argv[2], protocol=3, cache_config=CacheConfig())


def gets() -> int:
    return observer.info("commandstats").get("cmdstat_get", {}).get("calls", 0)


for value in (b"one", b"two", b"three"):
    writer.set("key", value)
    while cached.get("key") != value:
        time.sleep(0.01)
    # The invalidation may follow a read that has the new value already.
    while True:
        before = gets()
        assert [cached.get("key") for _ in range(10)] == [value] * 10
        if gets() == before:
            break
writer.flushall()
while cached.get("key") is not None:
    time.sleep(0.01)
