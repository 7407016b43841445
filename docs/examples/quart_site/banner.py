"""A Quart-Trio application whose processes share a banner: ``python banner.py HOST:PORT``."""

import signal
import sys

import trio
from hypercorn.config import Config
from hypercorn.trio import serve
from quart import request
from quart_trio import QuartTrio

from trio_gossip import UnavailableError, open_member

app = QuartTrio(__name__)


@app.errorhandler(UnavailableError)
async def unavailable(_error):
    return {"detail": "try again later"}, 503


@app.put("/banner")
async def write_banner():
    app.cluster.shared.set_text("banner", await request.get_data(as_text=True))
    return "", 204


@app.get("/banner")
async def read_banner():
    return {"text": app.cluster.shared.get_text("banner")}


async def main(address):
    config = Config.from_mapping(bind=address, graceful_timeout=10)
    async with open_member(cluster="banner", env=True) as cluster:
        app.cluster = cluster
        # Hypercorn takes SIGTERM, so that its requests finish before the member drains.
        with trio.open_signal_receiver(signal.SIGTERM) as signals:
            await serve(app, config, shutdown_trigger=lambda: anext(signals))


if __name__ == "__main__":
    trio.run(main, sys.argv[1])
