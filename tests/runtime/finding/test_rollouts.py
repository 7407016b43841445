"""Rolling restarts that change the keys, and restarts after a rotation with ``cluster.keys``."""

import pytest

from tests.drivers import driver_of
from tests.runtime.finding.site import HOSTS, is_whole, until
from trio_gossip import Key, KeyChangeError, Keyring

OLD, NEW = Key(b"o" * 32), Key(b"n" * 32)


@pytest.fixture(
    params=[
        "variable",
        *(pytest.param(each, marks=pytest.mark.long) for each in ("file", "object")),
    ]
)
def start(request, site, monkeypatch, tmp_path):
    """Provide a function that starts a worker with keys from one kind of source."""

    async def start_with(host, *keys):
        (worker,) = site.launch(host, join=HOSTS[:2], env=True, keyring=Keyring(keys))
        if request.param == "variable":
            monkeypatch.setenv("TRIO_GOSSIP_KEY", ",".join(key.text for key in keys))
            del worker.options["keyring"]
        elif request.param == "file":
            Keyring(keys).save(tmp_path / "keys")
            worker.options["keyring"] = tmp_path / "keys"
        await worker.opened.wait()
        return worker

    return start_with


def keys_of(worker):
    return driver_of(worker.member).transport.keyring.ids()


async def start_cluster(start, *keys):
    workers = [await start(host, *keys) for host in HOSTS[:2]]
    assert await until(lambda: is_whole(workers))
    return workers


@pytest.mark.long
async def test_a_rollout_that_drops_the_key_in_use_stops_with_the_cause(site, start):
    first, second = await start_cluster(start, OLD, NEW)
    await site.stop([first])
    first = await start(first.host, NEW)
    assert await until(lambda: first.trouble == "refused")
    assert "a key that our configuration does not list" in first.member.trouble()[1]
    assert first.member.is_ready is False
    assert second.member.is_ready is True
    assert keys_of(first) == (NEW.id,)


@pytest.mark.long
@pytest.mark.parametrize("start", ["variable", "file"], indirect=True)
async def test_a_rollout_in_three_rounds_locks_the_old_key_out(site, start):
    workers = await start_cluster(start, OLD)
    for keys in (OLD, NEW), (NEW, OLD), (NEW,):
        for at, host in enumerate(HOSTS[:2]):
            await site.stop([workers[at]])
            workers[at] = await start(host, *keys)
            assert await until(lambda: is_whole(workers))
    holder = await start(HOSTS[2], OLD)
    assert await until(lambda: holder.trouble == "refused")
    assert [keys_of(each) for each in (*workers, holder)] == [(NEW.id,), (NEW.id,), (OLD.id,)]


@pytest.mark.long
@pytest.mark.parametrize("start", ["variable"], indirect=True)
async def test_a_rotation_of_keys_from_a_variable_is_refused_at_its_first_step(start):
    workers = await start_cluster(start, OLD)
    with pytest.raises(KeyChangeError, match=r"nothing was changed.*TRIO_GOSSIP_KEY"):
        await workers[0].member.keys.install(NEW)
    assert [keys_of(each) for each in workers] == [(OLD.id,), (OLD.id,)]


@pytest.mark.long
@pytest.mark.parametrize(
    ("start", "is_removed"), [("file", True), ("object", False)], indirect=["start"]
)
async def test_a_worker_that_missed_a_rotation_recovers_and_is_reported(start, is_removed, caplog):
    workers = await start_cluster(start, OLD)
    keys = workers[0].member.keys
    await keys.install(NEW)
    await keys.use(NEW)
    if is_removed:
        await keys.remove(OLD, leaked=False)
    workers.append(await start(HOSTS[2], OLD))
    assert await until(lambda: is_whole(workers))
    assert keys_of(workers[2]) == keys_of(workers[0])
    answers = (await keys.list()).answers
    # The kit writes no key file, so this holds for both sources.
    assert all(answers[each.name].warning.startswith("not saved") for each in workers)
    assert caplog.text.count("not saved") == len(workers)


async def test_a_simulated_process_keeps_the_history_of_its_keyring(site, tmp_path):
    keyring = Keyring([OLD, NEW])
    keyring.use(NEW)
    keyring.path = tmp_path / "keys"
    workers = await site.start(HOSTS[0], keyring=keyring)
    workers += await site.start(HOSTS[1], key=OLD, join=HOSTS[:1])
    assert await until(lambda: is_whole(workers))
    await workers[0].member.keys.remove(OLD)
    assert (keyring.list(), keyring.path.exists()) == ((NEW, OLD), False)
