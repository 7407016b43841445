"""Tests that expiring certificates are reported early, with their name, date and the remedy."""

from datetime import UTC, datetime, timedelta

import pytest
import trustme
from cryptography import x509
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding, load_pem_private_key

from tests.transports.tls_helpers import CA, Pair, days, latin, named
from trio_gossip_transports import tls_contexts
from trio_gossip_transports._tls import expiry
from trio_gossip_transports._tls.expiry import Expiry, read_ends

DAY = 86_400.0


class Clock:
    """A wall clock that the test advances."""

    def __init__(self, now):
        self.now = now

    def time(self):
        return self.now


@pytest.fixture
def clock(monkeypatch):
    made = Clock(days(0).timestamp())
    monkeypatch.setattr(expiry, "time", made)
    return made


@pytest.fixture
def until(monkeypatch):
    """Return a function that sets the expiry day of the next CA created."""
    return lambda day: monkeypatch.setattr(trustme, "DEFAULT_EXPIRY", days(day))


def files(folder, leaf, *trusted, name="a"):
    """Write a certificate chain, its key and the trusted CAs, and return the three paths."""
    paths = [folder / f"{name}.{kind}" for kind in ("pem", "key", "ca")]
    paths[0].write_bytes(b"".join(blob.bytes() for blob in leaf.cert_chain_pems))
    paths[1].write_bytes(leaf.private_key_pem.bytes())
    paths[2].write_bytes(b"".join(ca.cert_pem.bytes() for ca in trusted))
    return paths


def ends(folder, leaf, *trusted):
    """Return the number of days until each certificate expires."""
    certificate, _, ca = files(folder, leaf, *trusted)
    today = days(0).timestamp()
    return {end.whose: round((end.at - today) / DAY) for end in read_ends(certificate, ca)}


@pytest.mark.long
async def test_expiry_is_logged_two_weeks_before_a_day_before_and_on_expiry(
    tmp_path, clock, caplog, autojump_clock
):
    ours = tls_contexts(*files(tmp_path, CA.issue_cert("a", "a.example", not_after=days(20)), CA))
    async with Pair(ours, named("b")) as pair:
        log_counts = []
        for _ in range(21):
            await pair.connect("b")
            log_counts.append(len(caplog.messages))
            assert len(pair.left.certificate_warnings()) == bool(log_counts[-1])
            clock.now += DAY
    assert log_counts == [0] * 6 + [1] * 13 + [2] + [3]
    soon, _, over = caplog.messages
    assert soon.startswith(f"the certificate of 'a a.example' expires on {days(20):%Y-%m-%d %H:}")
    assert f" (this host's clock reads {days(6):%Y-%m-%d}" in soon
    assert soon.endswith(": renew it, then run trio-gossip reload or call TLSTransport.reload")
    assert "expired on" in over
    assert "so peers reject this member: renew it" in over


@pytest.mark.long
async def test_a_reload_updates_the_expiry_at_once_without_repeating_the_warning(
    tmp_path, caplog, autojump_clock
):
    def issued(day):
        return tls_contexts(*files(tmp_path, CA.issue_cert("a", not_after=days(day)), CA))

    async with Pair(issued(5), named("b")) as pair:
        assert len(caplog.messages) == 1
        pair.left.reload(*issued(6))
        assert len(caplog.messages) == 1, "a short-lived certificate must not warn on each renewal"
        pair.left.reload(*issued(60))
        assert pair.left.certificate_warnings() == []
        assert pair.left.statistics().certificate_ends["member"] > days(59).timestamp()
        pair.left.reload(*issued(6))
        assert len(caplog.messages) == 2
        assert pair.right.statistics().certificate_ends == {}, (
            "expiry is known only for contexts from tls_contexts"
        )


def hours_with_a_warning(watched, clock, caplog, hours):
    """Let some hours pass, and return after which of them a warning was logged."""
    found = []
    for hour in range(1, hours + 1):
        caplog.clear()
        clock.now += 3600
        watched.log_due_warnings()
        if caplog.messages:
            found.append(hour)
    return found


@pytest.mark.parametrize(
    ("lifetime", "hours_left"),
    [(1, [2, 0]), (3, [24, 6, 0]), (12, [24, 0]), (30, [14 * 24, 24, 0])],
)
def test_only_a_short_lived_certificate_gets_a_further_warning_when_overdue(
    tmp_path, clock, caplog, lifetime, hours_left
):
    leaf = CA.issue_cert("a", not_before=days(0), not_after=days(lifetime))
    clock.now += 60  # beyond the time that has passed since the clock was set
    watched = Expiry(read_ends(*files(tmp_path, leaf, CA)[::2]))
    assert bool(caplog.messages) == (lifetime <= 14)
    hours = hours_with_a_warning(watched, clock, caplog, lifetime * 24)
    assert [lifetime * 24 - hour for hour in hours] == hours_left


def test_renewals_on_time_are_quiet_and_each_late_one_warns(tmp_path, clock, caplog):
    def for_one_day():
        since = datetime.fromtimestamp(clock.now, UTC)
        leaf = CA.issue_cert("a", not_before=since, not_after=since + timedelta(days=1))
        return read_ends(*files(tmp_path, leaf, CA)[::2])

    watched = Expiry(for_one_day())
    for renewed_after, expected in ((16, []), (23, [22]), (21, []), (23, [22])):
        assert hours_with_a_warning(watched, clock, caplog, renewed_after) == expected
        caplog.clear()
        watched.replace(for_one_day())
        assert caplog.messages == []


def test_the_authority_expiry_is_the_earliest_in_the_issuing_chain(tmp_path, until):
    until(40)
    root = trustme.CA()
    until(10)
    between = root.create_child_ca()
    leaf = between.issue_cert("a", not_after=days(30))
    assert ends(tmp_path, leaf, root) == {"member": 30, "authority": 10}
    # Other trusted CAs, such as those present during a CA rotation, are ignored.
    until(5)
    other = trustme.CA()
    leaf = root.issue_cert("a", not_after=days(30))
    assert ends(tmp_path, leaf, other, root) == {"member": 30, "authority": 40}
    assert ends(tmp_path, leaf, other) == {"member": 30}


def test_a_ca_renewed_with_the_same_key_uses_the_new_expiry(tmp_path, until):
    until(5)
    ca = trustme.CA()
    leaf = ca.issue_cert("a", not_after=days(30))
    known = x509.load_pem_x509_certificate(ca.cert_pem.bytes())
    key = load_pem_private_key(ca.private_key_pem.bytes(), None)
    builder = x509.CertificateBuilder(known.subject, known.subject, key.public_key(), 7)
    renewed = builder.not_valid_before(days(-1)).not_valid_after(days(50)).sign(key, SHA256())
    certificate, _, trusted = files(tmp_path, leaf, ca)
    trusted.write_bytes(trusted.read_bytes() + renewed.public_bytes(Encoding.PEM))
    _, end = read_ends(certificate, trusted)
    assert end.at == renewed.not_valid_after_utc.timestamp()


def test_a_certificate_that_never_expires_causes_no_warning(tmp_path, clock):
    leaf = CA.issue_cert("a", not_after=days(0).replace(year=9999, month=12, day=31))
    (end, _) = read_ends(*files(tmp_path, leaf, CA)[::2])
    assert end.stage(clock.now) == 0


def test_read_ends_tolerates_undecodable_names_and_malformed_files(tmp_path):
    certificate, _, ca = files(tmp_path, latin(), CA)
    assert "O=trustme" in read_ends(certificate, ca)[0].name
    ca.write_bytes(b"-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n")
    assert read_ends(certificate, ca) == ()
