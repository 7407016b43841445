"""A backend process: it serves the RPC ``shorten`` and prints the topic ``progress``."""

from trio_gossip import start_member

with start_member(bind="127.0.0.1", cluster="shop", env=True, tags={"role": "worker"}) as cluster:

    @cluster.answers_json("shorten", limit=8)  # each call takes a thread
    def shorten(text):
        return text[:6]

    with cluster.subscribe("progress") as messages:
        print("ready", flush=True)
        for message in messages:
            print(message.json(), flush=True)
