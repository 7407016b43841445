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
