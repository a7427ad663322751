"""A cluster client. The arguments are its name and the URLs of the replicas.

It adds each number to the set NAME:(number % 512), reads that back, and prints the number if both were answered.
"""

import itertools
import logging
import sys
import time
from urllib.parse import urlsplit

name = sys.argv[1]
addresses = [(url.hostname, url.port) for url in map(urlsplit, sys.argv[2:])]

if name == "valkey-glide":
    import glide_sync as glide

    # It would log to standard output.
    glide.Logger.set_logger_config(glide.LogLevel.OFF)
    Error = glide.GlideError
    nodes = [glide.NodeAddress(*address) for address in addresses]
    client = glide.GlideClusterClient.create(glide.GlideClusterClientConfiguration(nodes, request_timeout=2000))

    def add(key, number):
        client.sadd(key, [number])

else:
    from redis import cluster, exceptions

    # Older versions log each redirection.
    logging.disable()
    Error = (exceptions.RedisError, exceptions.RedisClusterException)
    nodes = [cluster.ClusterNode(*address) for address in addresses]
    client = cluster.RedisCluster(startup_nodes=nodes, socket_timeout=1)
    add = client.sadd

for number in itertools.count():
    key = f"{name}:{number % 512}"
    try:
        add(key, str(number))
        assert client.sismember(key, str(number)), f"{key} lacks {number}"
        print(number, flush=True)
        time.sleep(0.005)
    except Error:
        time.sleep(0.05)
