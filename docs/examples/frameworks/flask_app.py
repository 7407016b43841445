"""A Flask application whose worker processes are cluster members."""

from flask import Flask

from trio_gossip import UnavailableError, start_member

app = Flask(__name__)


def get_cluster():
    """Return this process's member, which the first call starts."""
    return start_member(bind="127.0.0.1", cluster="shop", env=True)


@app.get("/shorten/<text>")
def shorten(text):
    try:
        return {"short": get_cluster().ask_any_json("role=worker", "shorten", text, timeout=5)}
    except UnavailableError:
        return {"detail": "no worker is available"}, 503


@app.get("/flags/<name>")
def get_flag(name):
    return {name: get_cluster().shared.get_json(f"flag/{name}")}


@app.errorhandler(UnavailableError)
def unavailable(_error):
    return {"detail": "try again later"}, 503
