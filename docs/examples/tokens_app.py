"""Revoked tokens in a Flask application under gunicorn, which may stop all workers together.

Run it with a store:

    export TRIO_GOSSIP_STORE=/var/lib/shop/gossip.db
    gunicorn tokens_app:app --bind 127.0.0.1:8000 --workers 2 --max-requests 1000
"""

import os

from flask import Flask
from recipes import TOKEN_SECONDS, is_revoked

from trio_gossip import UnavailableError, start_member

STORE = os.environ["TRIO_GOSSIP_STORE"]  # without one, the application must not start

app = Flask(__name__)


def get_cluster():
    """Return this process's member. The first call starts it."""
    return start_member(bind="127.0.0.1", cluster="shop", store=STORE, env=True)


@app.errorhandler(UnavailableError)
def unavailable(_error):
    """Respond to a check on a member that is not ready, or to an unconfirmed write."""
    return {"detail": "try again later"}, 503


@app.post("/revoke/<token_id>")
def revoke(token_id):
    cluster = get_cluster()
    cluster.expiring("revoked", ttl=TOKEN_SECONDS).set_json(token_id, True)
    cluster.confirm()
    return {"revoked": True}


@app.get("/check/<token_id>")
def check(token_id):
    cluster = get_cluster()
    if not cluster.is_ready:  # its copy may be old: it was cut off, or has started from its store
        raise UnavailableError("this member is not ready")
    return {"revoked": is_revoked(cluster, token_id)}
