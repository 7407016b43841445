"""A Celery application that uses a directory as its broker. Each pool process is a member."""

import os

import busy
from celery import Celery
from celery.signals import worker_process_init

os.makedirs("queue", exist_ok=True)
folders = dict.fromkeys(["data_folder_in", "data_folder_out", "control_folder"], "queue")
app = Celery(
    broker_url="filesystem://", broker_transport_options=folders, worker_proc_alive_timeout=60
)


@worker_process_init.connect
def start(**_):
    busy.start()
