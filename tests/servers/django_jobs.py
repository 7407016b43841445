"""Jobs and a handler that use Django's pool. The argument is the folder of PostgreSQL's socket."""

import sys

from trio_gossip import start_member


def main(folder):
    from django import db
    from django.conf import settings
    from django.db import transaction

    database = {"ENGINE": "django.db.backends.postgresql", "NAME": "postgres", "USER": "shop"}
    database |= {"HOST": folder, "OPTIONS": {"pool": {"min_size": 1, "timeout": 10}}}

    def query(_=None):
        with db.connection.cursor() as cursor:
            cursor.execute("select 1")

    def check_pool():
        assert db.connection.pool.get_stats()["pool_available"] == 1

    with start_member("a", "127.0.0.1:0") as member:
        member.run_once("without settings", int, attempts=1)
        settings.configure(DATABASES={"default": database})
        member.add_cron("added", "@yearly", query)
        member.trigger_job("added")
        check_pool()
        member.answers("query")(query)
        member.ask("a", "query")
        check_pool()
        member.run_once("in this thread", query, attempts=1)
        check_pool()
        with transaction.atomic():
            member.run_once("in a transaction", query, attempts=1)
            query()
    db.connection.close_pool()


if __name__ == "__main__":
    main(sys.argv[1])
