"""Tasks of Celery; a folder is their broker."""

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
    """A member from its first task on."""
    start_member(**programs.arguments())
