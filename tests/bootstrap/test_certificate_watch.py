"""The decisions of ``tls_watch``, without files or a clock."""

from trio_gossip._bootstrap.certificate_watch import CertificateWatch, FileState

IN_USE = FileState.IN_USE
CHANGING = FileState.CHANGING
SETTLED = FileState.SETTLED


def looks(watch, *checksums):
    return [watch.look(checksum) for checksum in checksums]


def test_files_are_loaded_only_when_two_looks_in_a_row_agree():
    watch = CertificateWatch(b"old")
    assert looks(watch, b"old", b"old") == [IN_USE, IN_USE]
    assert looks(watch, b"half", b"new", b"new") == [CHANGING, CHANGING, SETTLED]
    watch.on_loaded(b"new")
    assert looks(watch, b"new", b"old", b"old") == [IN_USE, CHANGING, SETTLED]


def test_refused_files_are_tried_at_each_look_and_do_not_delay_good_ones():
    watch = CertificateWatch(b"old")
    assert looks(watch, b"bad", b"bad", b"bad") == [CHANGING, SETTLED, SETTLED]
    assert looks(watch, b"good", b"good") == [CHANGING, SETTLED]


def test_a_lasting_cause_is_logged_ever_more_rarely_even_if_it_tells_the_time():
    watch = CertificateWatch(b"old")
    times = range(0, 12_000, 5)
    logged = [now for now in times if watch.admits_warning(f"expired; it is {now}", now)]
    assert logged == [0, 60, 180, 420, 900, 1860, 3780, 7380, 10_980]


def test_another_cause_and_a_failure_after_a_recovery_are_logged_at_once():
    watch = CertificateWatch(b"old")
    assert watch.admits_warning("missing", 0)
    assert watch.admits_warning("expired", 1)
    assert not watch.admits_warning("missing", 2)
    watch.look(b"old")
    assert watch.admits_warning("missing", 3)
    watch.on_loaded(b"new")
    assert watch.admits_warning("missing", 4)
