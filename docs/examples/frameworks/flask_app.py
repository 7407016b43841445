"""A Flask application whose worker processes are cluster members."""

import os
import socket

from flask import Flask

from trio_gossip import GossipError, start_member

app = Flask(__name__)


def get_cluster():
    """Return this process's member, which the first call starts."""
    return start_member(f"{socket.gethostname()}-{os.getpid()}", "127.0.0.1", cluster="shop")


@app.get("/shorten/<text>")
def shorten(text):
    try:
        return {"short": get_cluster().within(5).ask_any_json("role=worker", "shorten", text)}
    except (GossipError, TimeoutError):
        return {"detail": "no worker is available"}, 503
