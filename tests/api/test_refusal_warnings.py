"""Both sides log a refusal by ``allowed_networks`` or ``admit``, and a healthy cluster is quiet."""

from contextlib import suppress

import pytest
import trio

from tests.engine.bench import Bench, address_of, alive
from tests.engine.exchanging import record, table
from tests.runtime.world import seed_of
from trio_gossip import Address, Config, JoinError, open_cluster, open_member
from trio_gossip._model.failures import RefusalReason
from trio_gossip.codec.messages import Refusal
from trio_gossip.engine.outputs import Remark
from trio_gossip.testing import GossipNetwork

RULES = {
    "allowed_networks": {"allowed_networks": ("10.0.0.0/24",)},
    "admit hook": {"admit": lambda member: member.address.host.startswith("10.0.0.")},
}


def lines_with(caplog, words):
    return [line for line in caplog.messages if words in line]


def remarks(outputs):
    return [output.text for output in outputs if isinstance(output, Remark)]


def move_past_an_agent(caplog, rule, seconds):
    """Start a member with a job at an address that only the agent's rule excludes."""

    async def program(name):
        options = RULES[rule] if name == "agent" else {}
        async with open_member(cluster="shop", join=["10.0.0.1"], **options) as cluster:
            if name == "moved":
                cluster.add_singleton("orders", trio.sleep_forever)
            await trio.sleep_forever()

    async def play(network):
        async with (
            network.programs(program, "seed", host="10.0.0.1"),
            network.programs(program, "agent", host="10.0.0.2"),
        ):
            await network.run_for(10)
            assert not caplog.messages
            async with network.programs(program, "moved", host="10.0.1.1"):
                await network.run_for(seconds)

    network = GossipNetwork()
    network.run(play, network)


@pytest.mark.long
@pytest.mark.parametrize(("seconds", "count"), [(20, 0), (80, 1)])
def test_only_lasting_refusals_that_name_no_rule_are_logged(caplog, monkeypatch, seconds, count):
    # An agent that has forgotten a refused peer cannot name the rule.
    monkeypatch.setattr("trio_gossip.engine._claims.admission.RULED_OUT_MAX", 0)
    move_past_an_agent(caplog, "allowed_networks", seconds)
    lines = lines_with(caplog, "moved is no active member here; check whether")
    assert len(lines) == count
    assert all("whether its allowed_networks or admit hook" in line for line in lines)


@pytest.mark.long
def test_a_member_that_peers_cannot_reach_is_not_only_told_of_rules(caplog):
    async def main():
        public = Address("192.0.2.1", 7946)
        lease = network.virtual_address(public.host, "z")
        config = Config.lan(name="z", seed=network.seed, advertise=public)
        async with (
            network.clusters("a", "b", config=Config.lan),
            network.transport("z") as transport,
            open_cluster(config, transport) as z,
        ):
            await z.join(["a:7946"])
            z.add_every("report", 5, trio.sleep, 0)
            await network.run_for(30)
            lease.end()
            await network.run_for(60)

    network = GossipNetwork(0)
    network.run(main)
    [line] = lines_with(caplog, "z is no active member here")
    assert "check whether it can reach this member's address" in line


@pytest.mark.long
@pytest.mark.parametrize("rule", RULES)
def test_both_sides_name_the_rule_that_stops_a_job(caplog, rule):
    move_past_an_agent(caplog, rule, 50)
    assert not lines_with(caplog, "check whether")
    [refusing] = lines_with(caplog, "a peer is refused")
    assert f"this member's {rule}: 'moved' at 10.0.1.1:7946" in refusing
    [refused] = lines_with(caplog, "the member at 10.0.0.2:7946 refuses this one")
    assert f"agent does not admit moved because of its {rule}" in refused


@pytest.mark.long
@pytest.mark.parametrize("rule", RULES)
async def test_strangers_get_one_line_a_minute_together(world, caplog, rule):
    await world.start("a", **RULES[rule])
    for number in range(1, 6):
        stranger = await world.start(f"x'%s{number}", host=f"10.0.1.{number}")
        with suppress(JoinError):
            await stranger.join([seed_of("a")])
        await trio.sleep(10)
    [line] = lines_with(caplog, "a peer is refused")
    assert not lines_with(caplog, "refuses this one")  # a join has its own report
    assert f'{rule}: "x\'%s1" at' in line


@pytest.mark.long
@pytest.mark.parametrize("rule", RULES)
async def test_a_refused_joiner_blames_the_rule_and_not_the_keys(world, caplog, rule):
    await world.start("a", **RULES[rule])
    stranger = await world.start("x", host="10.0.1.1")
    with suppress(JoinError):
        await stranger.join([seed_of("a")])
    await trio.sleep(20)
    [line] = lines_with(caplog, "cannot be joined")
    assert "check the allowed_networks and admit hook" in line
    assert ("because of its allowed_networks" in line) == (rule == "allowed_networks")
    assert "keys" not in line


@pytest.mark.long
def test_a_member_that_cannot_be_joined_also_suspects_the_rules(caplog):
    async def program(name):
        options = RULES["allowed_networks"] if name == "a" else {}
        async with open_member(cluster="shop", **options):
            await trio.sleep_forever()

    async def play(network):
        async with network.programs(program, "a", host="10.0.0.1"):
            await network.run_for(10)
            async with network.programs(program, "x", host="10.0.1.1") as (stranger,):
                with pytest.raises(JoinError):
                    await stranger.join(["10.0.0.1"])
                await network.run_for(20)

    network = GossipNetwork()
    network.run(play, network)
    assert "admission rules" in lines_with(caplog, "cannot join this member")[0]


def test_a_refusal_is_forgotten_when_the_peer_is_admitted():
    bench = Bench(admit=lambda candidate: candidate.meta == b"good")
    assert remarks(bench.receive("x", alive("a")))
    assert not remarks(bench.receive("x", alive("a", 2, meta=b"good")))
    assert not bench.engine._context.ruled_out


@pytest.mark.long
async def test_narrowing_the_rule_after_a_move_logs_nothing(world, caplog):
    await world.start("a")
    old = await world.start("x", host="10.0.1.1")
    await old.join([seed_of("a")])
    await old.leave()
    narrow = await world.start("b", **RULES["allowed_networks"])
    await narrow.join([seed_of("a")])
    await trio.sleep(60)
    assert not lines_with(caplog, "refuse")


def test_a_hook_that_fails_is_not_also_reported_as_refusing():
    bench = Bench(admit=lambda _: None)
    bench.do("join", address_of("peer"), token=1)
    exchange = bench.opened()[-1].exchange
    bench.do("exchange_opened", exchange, ())
    [text] = remarks(bench.frames(exchange, *table(record("peer"))))
    assert text.startswith("the admit hook failed")


@pytest.mark.long
async def test_a_refusal_is_logged_with_memberlists_format(world, caplog):
    await world.start("a", wire="memberlist", **RULES["allowed_networks"])
    stranger = await world.start("x", host="10.0.1.1", wire="memberlist")
    with suppress(JoinError):
        await stranger.join([seed_of("a")])
    assert lines_with(caplog, "refused by this member's allowed_networks: 'x'")


@pytest.mark.parametrize(
    ("text", "count"),
    [
        ("peer does not admit me", 1),
        ("peer does not admit me\n\x1b[2J", 0),  # the codec rejects such a text
        ("peer has no room for more than 2 members", 0),
    ],
)
def test_a_push_pull_reports_only_a_refusal_by_a_rule(text, count):
    bench = Bench(push_pull_interval=0.1)
    bench.know("peer")
    bench.wait(0.11)
    exchange = bench.opened()[-1].exchange
    bench.do("exchange_opened", exchange, ())
    lines = remarks(bench.frames(exchange, Refusal(RefusalReason.NOT_ADMITTED, text)))
    assert len(lines) == count
    assert all(line.isprintable() and "allowed_networks" in line for line in lines)


@pytest.mark.long
async def test_a_member_without_jobs_learns_of_the_refusal_by_push_pull(world, caplog):
    await world.start("a")
    picky = await world.start("b", **RULES["admit hook"])
    await picky.join([seed_of("a")])
    moved = await world.start("x", host="10.0.1.1", summaries=False, push_pull_interval=5)
    await moved.join([seed_of("a")])
    await trio.sleep(50)
    assert lines_with(caplog, "refuses this one ('b does not admit x')")
