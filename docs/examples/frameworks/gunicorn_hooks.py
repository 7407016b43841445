"""gunicorn settings that start a cron job and a subscriber in each worker."""

from threading import Thread


def clean_up():
    print("cleaning up", flush=True)


def follow_progress(messages):
    for message in messages:
        print(message.json(), flush=True)


def post_worker_init(_worker):
    from django_app import application, get_cluster  # only workers load the application

    cluster = get_cluster()
    application.cluster = cluster  # for a liveness probe
    # A thread cannot be cancelled, so one that outlasts the timeout can overlap the next run.
    cluster.add_cron("clean-up", "*/2 * * * * *", clean_up, timeout=60)
    Thread(target=follow_progress, args=[cluster.subscribe("progress")]).start()
