"""Celery tasks that publish their progress to the cluster, and read its shared keys."""

import os

from celery import Celery

from trio_gossip import UnavailableError, start_member

# A directory stands in for Celery's own broker, so that this example needs no server.
os.makedirs("queue", exist_ok=True)
folders = dict.fromkeys(["data_folder_in", "data_folder_out", "control_folder"], "queue")
app = Celery(broker_url="filesystem://", broker_transport_options=folders)


def get_cluster():
    """Return this process's member, which the first call starts."""
    return start_member(bind="127.0.0.1", cluster="shop", env=True)


@app.task
def export():
    for percent in (50, 100):
        get_cluster().publish_json("progress", f"export: {percent} %")


@app.task(autoretry_for=[UnavailableError], retry_backoff=True, max_retries=20)
def get_flag(name):
    return get_cluster().shared.get_json(f"flag/{name}")
