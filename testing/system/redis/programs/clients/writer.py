"""Adds numbers to a set by redis-py or valkey-glide, and prints those that were acknowledged."""

import itertools
import os
import sys
import time
from pathlib import Path

key, *hosts = sys.argv[1:]
ca = os.environ.get("CA")


def redis_py():
    from redis.backoff import NoBackoff
    from redis.retry import Retry
    from redis.sentinel import Sentinel

    tls = {"ssl": True, "ssl_ca_certs": ca} if ca else {}
    lookup = {"socket_timeout": 0.25, "retry": Retry(NoBackoff(), 0), "password": ca and "watch", **tls}
    group = Sentinel([(host, 26379) for host in hosts], sentinel_kwargs=lookup)
    master = group.master_for("mymaster", password="data", socket_timeout=1, **tls)
    return lambda number: master.sadd(key, number)


def glide():
    import glide_sync as glide

    tls = glide.TlsAdvancedConfiguration(root_pem_cacerts=Path(ca).read_bytes()) if ca else None
    configuration = glide.GlideClientConfiguration(
        [glide.NodeAddress(host, 6379) for host in hosts],
        credentials=glide.ServerCredentials("data"),
        request_timeout=1000,
        use_tls=bool(ca),
        advanced_config=glide.AdvancedGlideClientConfiguration(connection_timeout=250, tls_config=tls),
    )
    clients = []

    def add(number):
        # It looks for the primary only when it is created.
        if not clients:
            clients.append(glide.GlideClient.create(configuration))
        try:
            clients[0].sadd(key, [str(number)])
        except glide.GlideError:
            clients.pop().close()
            raise

    return add


add = glide() if key == "Glide" else redis_py()
for number in itertools.count():
    try:
        add(number)
        print(number, flush=True)
    except Exception as error:  # noqa: BLE001
        print(repr(error), file=sys.stderr)
    time.sleep(0.01)
