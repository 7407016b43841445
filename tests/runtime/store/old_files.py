"""Members whose stores have been away."""

from datetime import timedelta

import trio

from tests.runtime.finding.site import HOSTS
from tests.runtime.store.absences import REMEMBERED

ONE, TWO, THREE = HOSTS
RETURNED = "may have been deleted: 'token'"


async def start(site, host, **options):
    options = {"store": "gossip.db", "join": HOSTS} | options
    (worker,) = await site.start(host, **options)
    await trio.sleep(2)
    return worker


async def forget_deletions(site, worker, *keys):
    for key in (*keys, *(f"{site.network.now}/{n}" for n in range(2 * REMEMBERED))):
        worker.member.shared.delete(key)
    await trio.sleep(1)
    site.network.set_date(site.network.date + timedelta(days=90))
    await trio.sleep(6)


async def leave_old_file(site):
    """Leave a file with a deleted key on the second host, and return the first host's worker."""
    one, two = await start(site, ONE), await start(site, TWO)
    one.member.shared.set("token", b"valid")
    one.member.shared.set("flag", b"1")
    await trio.sleep(1)
    await site.stop([two])
    await forget_deletions(site, one, "token")
    return one


def logged(site, words):
    return {name for name, texts in site.warnings.items() if any(words in t for t in texts)}


async def set_flag(worker):
    worker.member.shared.set("flag", worker.host.encode())


def replace_file(site, host, source):
    site.network._file(*source).database.backup(site.network._file(host, "gossip.db").database)
