"""One ``except`` clause catches a dead peer, and another one a stopped member."""

import pickle

import pytest
import trio

from trio_gossip import (
    ClusterStoppedError,
    LocalProtocolError,
    MemberGoneError,
    PeerUnreachableError,
    start_member,
)


@pytest.mark.long
@pytest.mark.parametrize(
    "use",
    [
        pytest.param(lambda a: a.ask("b", "anything"), id="ask"),
        pytest.param(lambda a: a.send_reliable("b", b"x"), id="send_reliable"),
        pytest.param(lambda a: a.ping("b"), id="ping"),
    ],
)
async def test_a_dead_peer_is_unreachable_before_and_after_its_failure(gossip_network, use):
    async with gossip_network.clusters("a", "b") as (a, _):
        await gossip_network.crash("b")
        with pytest.raises(PeerUnreachableError) as early:
            await use(a)
        assert not isinstance(early.value, LocalProtocolError)
        for state in ("failed", "reaped"):
            await a.wait_member("b", state=state)
            with pytest.raises(PeerUnreachableError) as late:
                await use(a)
            assert isinstance(late.value, MemberGoneError)
            assert isinstance(late.value, LocalProtocolError)
            assert late.value.may_have_begun is False


@pytest.mark.long
async def test_every_use_of_a_stopped_member_raises_the_same_error(gossip_network):
    async with gossip_network.clusters("a", "b") as (a, _):
        a.publish("topic", b"")
    for use in (
        lambda: a.broadcast(b""),
        lambda: a.publish("topic", b""),
        lambda: a.subscribe("topic"),
        lambda: a.shared.set("key", b""),
        lambda: a.presence.enter("room", "ann").__enter__(),
    ):
        with pytest.raises(ClusterStoppedError):
            use()
    for wait in (
        lambda: a.ask("b", "name"),
        lambda: a.ask_any("role", "name"),
        lambda: a.ask_any("role", "name", wait=True),
        lambda: a.ask_owner("key", "name"),
        lambda: a.run_every("job", 1, trio.sleep, 0),
        lambda: a.wait_member("nobody"),
        lambda: a.join([]),
    ):
        with pytest.raises(ClusterStoppedError):
            await wait()


@pytest.mark.sockets
def test_a_closed_member_in_a_thread_raises_that_error_too():
    with start_member("a", "127.0.0.1:0", leave_linger=0.0) as cluster:
        pass
    for use in (lambda: cluster.ask("b", "name"), lambda: cluster.publish("topic", b"")):
        with pytest.raises(ClusterStoppedError):
            use()


@pytest.mark.parametrize("error", [ClusterStoppedError(), MemberGoneError("gone")])
def test_the_errors_can_be_pickled(error):
    copy = pickle.loads(pickle.dumps(error))
    assert (type(copy), copy.args, vars(copy)) == (type(error), error.args, vars(error))
