"""A block whose keys have reached nobody does not end with success."""

import asyncio
import json
import socket
import sys

import pytest
import trio

from tests.cli.processes import IMPORTS
from tests.process.forked import run_forked
from trio_gossip import JoinError, PeerUnreachableError, open_member, start_member

pytestmark = pytest.mark.long

HOME = "10.1.0.1"
DOWN = "10.1.0.2"
LOST = "has reached none of its seeds"


async def set_key(member):
    member.shared.set_text("motd", "hello")


async def delete_key(member):
    member.shared.delete("motd")


async def ban(member):
    member.expiring("banned", ttl=600).set_text("eve", "spam")


async def lift_ban(member):
    member.expiring("banned", ttl=600).delete("eve")


async def set_and_exit(member):
    await set_key(member)
    sys.exit(0)


async def set_and_leave(member):
    await set_key(member)
    await member.leave()


async def read(member):
    member.shared.get("motd")


async def set_own_state(member):
    member.state.set_text("load", "3")


async def publish(member):
    member.publish("progress", b"done")


async def let_a_key_expire(member):
    member.expiring("banned", ttl=600).set_text("eve", "spam", ttl=1)
    await trio.sleep(2)


async def set_and_wait(member):
    await set_key(member)
    await trio.sleep(40)


@pytest.fixture
def errors_of(gossip_network):
    """Provide a function that runs a script, and returns the errors of its block."""

    async def run(body, meanwhile=None, **options):
        errors = []

        async def script(name):
            try:
                async with open_member(name, **options) as member:
                    await body(member)
            except PeerUnreachableError as error:
                errors.append(str(error))

        async with gossip_network.programs(script, "script", host=HOME):
            if meanwhile is not None:
                await meanwhile()
            await trio.sleep(60)
        return errors

    gossip_network.add_host(DOWN)
    return run


@pytest.mark.parametrize("body", [set_key, delete_key, ban, lift_ban, set_and_exit, set_and_leave])
async def test_a_write_that_has_reached_nobody_raises(errors_of, body):
    (error,) = await errors_of(body, join=[DOWN])
    assert f"{LOST} ({DOWN})" in error


@pytest.mark.parametrize("body", [set_key, delete_key, lift_ban])
@pytest.mark.parametrize("seeds", [[HOME, DOWN], ["servers"]], ids=str)
async def test_a_script_on_a_seeds_host_raises_too(errors_of, gossip_network, body, seeds):
    gossip_network.set_name("servers", HOME, DOWN)
    (error,) = await errors_of(body, join=seeds)
    assert f"{LOST} ({', '.join(seeds)}) except itself" in error


async def test_a_join_that_outlasts_the_drain_raises_too(errors_of, gossip_network):
    gossip_network.isolate(DOWN)
    assert await errors_of(set_key, join=[DOWN], profile="wan", start_timeout=0, drain_timeout=1)


async def test_a_name_that_does_not_exist_raises_too(errors_of, gossip_network):
    gossip_network.unresolvable("typo")
    assert await errors_of(set_key, join=["typo"])


@pytest.mark.parametrize(
    "options",
    [{"join": [f"{HOME}:9000"]}, {"join": [f"{HOME}:7946"], "bind": "0.0.0.0:9000"}],
    ids=str,
)
async def test_a_seed_at_another_port_of_the_own_host_raises_too(errors_of, options):
    assert await errors_of(set_key, **options)


@pytest.mark.parametrize(("port", "raises"), [(0, 1), (9000, 1), (7946, 0), (17946, 0)])
async def test_a_seed_without_a_port_is_the_member_only_if_a_search_finds_its_port(
    errors_of, port, raises
):
    assert len(await errors_of(set_key, join=[HOME], bind=f"0.0.0.0:{port}")) == raises


@pytest.mark.parametrize("body", [read, set_own_state, publish, let_a_key_expire])
async def test_a_block_without_keys_to_lose_stays_quiet(errors_of, body):
    assert not await errors_of(body, join=[DOWN])


@pytest.mark.parametrize(
    "options",
    [
        {},
        {"join": [f"{HOME}:7946"]},
        {"join": [DOWN], "store": "keys.db"},
        {"join": [HOME, DOWN], "store": "keys.db"},
    ],
    ids=str,
)
async def test_an_only_server_and_a_member_with_a_store_stay_quiet(errors_of, options):
    assert not await errors_of(set_key, **options)


async def test_a_first_server_whose_name_lists_it_late_stays_quiet(errors_of, gossip_network):
    async def register():
        gossip_network.set_name("pods", HOME)

    gossip_network.set_name("pods")
    assert not await errors_of(set_and_wait, register, join=["pods"])


@pytest.mark.parametrize("seeds", [[DOWN], [HOME, DOWN]], ids=str)
async def test_a_seed_that_comes_up_in_time_gets_the_key(errors_of, gossip_network, seeds):
    async def serve(name):
        async with open_member(name):
            await trio.sleep_forever()

    async def start_seed():
        async with gossip_network.programs(serve, "seed", host=DOWN) as (seed,):
            await trio.sleep(60)
            assert seed.shared.get_text("motd") == "hello"

    assert not await errors_of(set_and_wait, start_seed, join=seeds)


async def test_a_program_that_has_handled_its_own_failed_join_stays_quiet(errors_of):
    async def found_a_cluster(member):
        with pytest.raises(JoinError):
            await member.join([DOWN])
        await set_key(member)

    assert not await errors_of(found_a_cluster)


async def test_sigterm_stays_quiet(errors_of, gossip_network):
    assert not await errors_of(
        set_and_wait, lambda: gossip_network.terminate("script"), join=[DOWN]
    )


@pytest.mark.parametrize("error", [LookupError(), SystemExit(3), KeyboardInterrupt()], ids=repr)
async def test_the_error_of_a_block_is_not_replaced(gossip_network, error):
    async def fail():
        async with open_member("script", join=["down"]) as member:
            await set_key(member)
            raise error

    with pytest.raises(type(error)):
        await fail()


async def test_a_cancelled_block_stays_quiet(gossip_network):
    with trio.CancelScope() as scope:
        async with open_member("script", join=["down"]) as member:
            await set_key(member)
            scope.cancel()
            await trio.sleep_forever()
    assert scope.cancelled_caught


@pytest.fixture
def stranded():
    """Provide the arguments of a real member, whose seed is a closed port."""
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        seed = f"127.0.0.1:{closed.getsockname()[1]}"
        yield {"name": "script", "bind": "127.0.0.1:0", "join": [seed], "leave_linger": 0}


def on_threads(arguments, end):
    with start_member(**arguments) as member:
        member.shared.set_text("motd", "hello")
        end()


def on_asyncio(arguments, end):
    async def main():
        async with open_member(**arguments) as member:
            await set_key(member)
            end()

    asyncio.run(main())


@pytest.mark.sockets
@pytest.mark.parametrize("run", [on_threads, on_asyncio])
@pytest.mark.parametrize(
    ("end", "expected"),
    [
        (lambda: None, PeerUnreachableError),
        (sys.exit, PeerUnreachableError),
        (lambda: sys.exit(3), SystemExit),
    ],
    ids=["end", "exit", "failure"],
)
def test_a_member_in_its_own_thread_raises_only_in_place_of_success(stranded, run, end, expected):
    with pytest.raises(expected):
        run(stranded, end)


@pytest.mark.sockets
def test_closing_a_member_raises_as_the_end_of_its_block_does(stranded):
    member = start_member(**stranded)
    member.shared.set_text("motd", "hello")
    with pytest.raises(PeerUnreachableError, match=LOST):
        member.close()


UNCLOSED = """
import json, sys
from trio_gossip import start_member

start_member(**json.loads(sys.argv[1])).shared.delete("motd")
"""


@pytest.mark.sockets
@pytest.mark.parametrize(("changes", "reports"), [({}, 1), ({"join": []}, 0)], ids=str)
def test_an_exit_without_close_logs_the_loss_if_the_member_has_seeds(stranded, changes, reports):
    ended = run_forked(IMPORTS, UNCLOSED, json.dumps(stranded | changes))
    assert (ended.returncode, ended.stderr.count(LOST)) == (0, reports), ended.stderr
