"""The scripted peers have the effects on a real member that other tests rely on."""

import trio
from trio.testing import wait_all_tasks_blocked

from tests.runtime.scripted_cluster import LIFE, ScriptedCluster, accept, refuse
from trio_gossip import Address
from trio_gossip.codec._services import EXPIRING_SERVICE, QUESTIONS_SERVICE
from trio_gossip.codec.messages import Answer, Ask


async def test_each_claim_changes_the_members_view(nursery):
    me = await ScriptedCluster.start(nursery)
    b = await me.meet("b", tags={"role": "db"})
    states = []
    for step in (b.suspect, b.announce, b.fail, b.announce, b.leave, b.restart):
        step()
        await wait_all_tasks_blocked()
        states.append(me.engine.member("b").state)
    assert states == ["suspect", "alive", "failed", "alive", "left", "alive"]
    await b.move("elsewhere")
    seen = me.engine.member("b")
    assert (seen.address, seen.tags) == (Address("elsewhere", 7946), {"role": "db"})
    assert (me.engine.local.life, seen.life) == (LIFE, LIFE + 2)


async def test_a_probed_peer_fails_only_if_it_is_silent(nursery):
    me = await ScriptedCluster.start(nursery, scan_interval=1, lifelines=2, push_pull_interval=5)
    b = await me.meet("b")
    await trio.sleep(12)
    assert (me.engine.member("b").state, me.warnings, b.streams) == ("alive", [], [])
    b.is_silent = True
    await trio.sleep(30)
    assert me.engine.member("b").state != "alive"


async def test_dials_meet_their_fates_in_order(nursery):
    me = await ScriptedCluster.start(nursery)
    b = await me.meet("b")
    b.dials = [refuse, accept]
    me.cluster.expiring("m", ttl=60).set("k", b"v")
    await trio.sleep(1)
    assert (b.dialled, len(b.streams_of(EXPIRING_SERVICE))) == (2, 1)
    await me.stop()
    assert b.streams[0].is_closed


async def test_a_peer_calls_the_member(nursery):
    me = await ScriptedCluster.start(nursery)
    b = await me.meet("b")

    @me.cluster.answers("echo")
    async def echo(question):
        return question.payload

    far = await b.open(QUESTIONS_SERVICE)
    await far.send(Ask(1, "echo", b"hello"))
    assert far.frames[-1] == Answer(1, 0, b"hello")
