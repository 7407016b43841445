"""Celery tasks that use a directory as their broker."""

import programs
from celery import Celery

from trio_gossip import start_member

app = Celery(
    broker_url="filesystem://",
    broker_transport_options={
        "data_folder_in": "queue",
        "data_folder_out": "queue",
        "control_folder": "control",
    },
)


@app.task
def be_member():
    """Start the worker's member, unless an earlier task has started it."""
    start_member(**programs.arguments())
