"""The table of outstanding probes: running out of sequence numbers, and routing ICMP errors."""

from tests.engine.bench import Bench, address_of
from tests.engine.detecting import CALM, OTHERS, assert_idle, refuse_packet, watching
from trio_gossip._model.members import MemberState
from trio_gossip.codec.messages import IndirectPing, Ping
from trio_gossip.engine._probe import Probe

OUTSTANDING_MAX = "trio_gossip.engine._probe.OUTSTANDING_MAX"


def test_an_icmp_error_starts_no_probe_without_a_free_sequence_number(monkeypatch):
    bench = watching("x", *OTHERS)
    monkeypatch.setattr(OUTSTANDING_MAX, 0)
    refuse_packet(bench, "x")
    assert (bench.count("questions_full"), bench.count("looks")) == (1, 0)
    assert not bench.sent
    assert_idle(bench)


def test_a_probe_asks_only_as_many_intermediaries_as_there_are_free_numbers(monkeypatch):
    bench = watching("x", *OTHERS, helpers=3)
    monkeypatch.setattr(OUTSTANDING_MAX, 2)
    refuse_packet(bench, "x")
    assert (len(bench.messages(Ping)), len(bench.messages(IndirectPing))) == (1, 1)
    assert bench.count("questions_full") == 1


def test_the_memberlist_detector_skips_probes_until_a_sequence_number_is_free(monkeypatch):
    bench = Bench(**CALM, detector="memberlist")
    bench.know("a")
    with monkeypatch.context() as patch:
        patch.setattr(OUTSTANDING_MAX, 0)
        bench.wait(5.0)
    assert not bench.messages(Ping)
    assert bench.state("a") is MemberState.ALIVE, "a skipped probe is not a failed probe"
    bench.wait_for(Ping, limit=bench.config.probe_interval)


def test_a_dial_back_without_a_free_sequence_number_holds_no_slot(monkeypatch):
    bench = watching("x", "a")
    request = IndirectPing(7, "x", address_of("x"), "x", 400)
    with monkeypatch.context() as patch:
        patch.setattr(OUTSTANDING_MAX, 0)
        bench.receive("x", request)
    assert (bench.count("questions_full"), bench.sent) == (1, [])
    bench.receive("x", request)
    assert bench.messages(Ping, to="x")


def test_an_icmp_error_does_not_reach_a_probe_that_an_earlier_probe_has_ended():
    told = []

    class EndsAll(Probe):
        def answered(self, way):
            raise AssertionError("no ping was sent")

        def port_closed(self):
            told.append(self)
            for each in both:
                each.end()

    bench = watching("x")
    both = [EndsAll(bench.engine._components.probes, "x", address_of("x")) for _ in range(2)]
    for probe in both:
        probe.wait(bench.now + 1.0)
    refuse_packet(bench, "x")
    assert told == both[:1]


def test_avoiding_a_reaped_intermediary_excludes_no_other_member():
    bench = watching("a", "b")
    picked = bench.engine._context.peers(3, after=["reaped", "a"])
    assert [entry.member.name for entry in picked] == ["b"]
