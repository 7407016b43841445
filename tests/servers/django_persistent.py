"""Jobs and a handler under ``CONN_MAX_AGE``. The argument is the folder of PostgreSQL's socket."""

import gc
import os
import sys
import threading
from contextlib import suppress

from trio_gossip import JobFailedError, start_member


def main(folder):
    import psycopg
    from django import db
    from django.conf import settings
    from django.db import transaction

    database = {"ENGINE": "django.db.backends.postgresql", "NAME": "postgres", "USER": "shop"}
    database |= {"HOST": folder, "CONN_MAX_AGE": 600}
    settings.configure(DATABASES={"default": database, "unused": {"ENGINE": "not.installed"}})
    used = []
    keys = map(str, range(100))

    def query(_=None):
        with db.connection.cursor() as cursor:
            cursor.execute("select 1")
        used.append(db.connection.connection)

    def run(function=query):
        member.run_once(next(keys), function, attempts=1)
        return used[-1]

    def expire():
        db.connection.close_at = 0

    def terminate(connection):
        with psycopg.connect(host=folder, user="shop", dbname="postgres") as admin:
            admin.execute("select pg_terminate_backend(%s, 30000)", [connection.info.backend_pid])

    def calls_share_a_connection_in_each_thread():
        threads = set()

        @member.answers("query")
        def handler(_):
            threads.add(threading.get_ident())
            query()

        for _ in range(20):
            member.ask("a", "query")
        assert len(set(used)) == len(threads) < 20

    def an_expired_connection_is_closed_before_and_after_a_run():
        first = run()
        assert run() is first
        expire()
        assert run() is not first
        assert run(expire).closed

    def a_broken_connection_fails_only_one_run():
        terminate(run())
        with suppress(JobFailedError):
            run()
        assert not run().closed

    def a_health_check_saves_that_run():
        db.connection.settings_dict["CONN_HEALTH_CHECKS"] = True
        terminate(run())
        assert not run().closed

    def the_callers_connection_is_left_alone():
        run()
        db.connection.close()
        query()
        own = used[-1]
        expire()
        assert run() is own
        assert not own.closed

    def the_callers_transaction_is_left_alone():
        kept = run()
        with transaction.atomic():
            expire()
            assert run() is kept
            query()
        assert run() is not kept

    def a_nested_job_leaves_the_outer_jobs_connection_alone():
        def outer():
            expire()
            assert run() is kept

        kept = run()
        assert run(outer).closed

    def an_unfinished_transaction_is_not_kept():
        run()
        assert run(lambda: transaction.set_autocommit(False)).closed

    def a_thread_closes_its_connection_as_it_ends():
        thread = threading.Thread(target=run)
        thread.start()
        thread.join()
        assert used[-1].closed

    def a_forked_child_leaves_the_connections_open():
        member.ask("a", "query")
        in_worker = used[-1]
        if (child := os.fork()) == 0:
            os._exit(0)
        os.waitpid(child, 0)
        in_worker.execute("select 1")

    gc.disable()  # no connection may depend on the collector
    with start_member("a", "127.0.0.1:0") as member:
        for check in (
            calls_share_a_connection_in_each_thread,
            an_expired_connection_is_closed_before_and_after_a_run,
            a_broken_connection_fails_only_one_run,
            a_health_check_saves_that_run,
            the_callers_connection_is_left_alone,
            the_callers_transaction_is_left_alone,
            a_nested_job_leaves_the_outer_jobs_connection_alone,
            an_unfinished_transaction_is_not_kept,
            a_thread_closes_its_connection_as_it_ends,
            a_forked_child_leaves_the_connections_open,
        ):
            check()
            db.connection.close()


if __name__ == "__main__":
    main(sys.argv[1])
