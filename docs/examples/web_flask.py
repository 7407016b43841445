"""Each worker of a Flask program is a member: gunicorn web_flask:app --workers 2"""

import os
import socket

from flask import Flask

from trio_gossip import BlockingCluster, start_member

app = Flask(__name__)


def cluster() -> BlockingCluster:
    """The member of this worker. The first call starts it, and later ones give the same."""
    return start_member(f"{socket.gethostname()}-{os.getpid()}", join=["10.0.0.2"])


@app.get("/members")
def members() -> list[str]:
    return [member.name for member in cluster().members()]
