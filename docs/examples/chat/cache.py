"""A dictionary in each process, which the other processes invalidate.

Start ``follow_invalidations`` as a task before you fill the dictionary, and call ``invalidate``
after each write to the database. A Gap means that an invalidation may be missing.
"""

from trio_gossip import Gap


def invalidate(cluster, cache, key):
    cache.pop(key, None)
    cluster.publish("invalidate", key.encode())


async def follow_invalidations(cluster, cache):
    with cluster.subscribe("invalidate", gaps=True) as messages:
        async for item in messages:
            if isinstance(item, Gap):
                cache.clear()
            else:
                cache.pop(item.payload.decode(), None)
