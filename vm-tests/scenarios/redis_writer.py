"""Runs in a machine: writes with redis-py until the file `stop` exists, and then reads every acknowledged write.

The file `acknowledged` gets a line for each write, and is kept from one run to the next.
"""

import re
import sys
import time
from pathlib import Path

import redis
from redis.cluster import ClusterNode
from redis.exceptions import RedisClusterException

HOSTS = ["10.0.0.1", "10.0.0.2", "10.0.0.3"]
TLS = {"ssl": True, "ssl_ca_certs": "certificate.pem", "socket_timeout": 30, "socket_connect_timeout": 10}
LOGIN = {"username": "app", "password": re.findall(r">(\w+)", Path("resp-users").read_text())[0]}
MOST_WRITES = 20_000
clients = []


def connect():
    if sys.argv[1] == "cluster":
        return redis.RedisCluster(startup_nodes=[ClusterNode(host, 6379) for host in HOSTS], **TLS, **LOGIN)
    sentinel = redis.Sentinel([(host, 26379) for host in HOSTS], sentinel_kwargs=TLS, **TLS, **LOGIN)
    return sentinel.master_for("mymaster")


def call(*command):
    """Repeats a command until the group replies."""
    for _ in range(1000):
        try:
            clients[:] = clients or [connect()]
            return clients[0].execute_command(*command)
        except (redis.RedisError, RedisClusterException) as error:
            print(command, repr(error), flush=True)
            clients.clear()
            time.sleep(2)
    sys.exit("the group doesn't reply")


count = len(Path("acknowledged").read_text().split())
with open("acknowledged", "a", buffering=1) as acknowledged:
    while count < MOST_WRITES and not Path("stop").exists():
        assert call("SET", f"key:{count}", count)
        print(count, file=acknowledged)
        count += 1
        time.sleep(0.5)
lost = [number for number in range(count) if call("GET", f"key:{number}") != b"%d" % number]
assert not lost, f"of {count} writes these are lost: {lost}"
