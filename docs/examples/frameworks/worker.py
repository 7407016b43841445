"""A backend process: it serves the RPC ``shorten`` and prints the topic ``progress``."""

import os

from trio_gossip import start_member

name = f"worker-{os.getpid()}"
with start_member(name, "127.0.0.1", cluster="shop", tags={"role": "worker"}) as cluster:

    @cluster.answers_json("shorten")
    def shorten(text):
        return text[:6]

    with cluster.subscribe("progress") as messages:
        print("ready", flush=True)
        for message in messages:
            print(message.json(), flush=True)
