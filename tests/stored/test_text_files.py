"""Snapshots, key files, scenario files and an agent's configuration open whole."""

import json
import time

import pytest
import trustme

from tests.cli.processes import run
from tests.stored.files import DAY, SAMPLES, WRITTEN, copy_sample
from trio_gossip._bootstrap.snapshot import Snapshot
from trio_gossip.testing import Scenario
from trio_gossip_transports import Key, Keyring

MEMBERS = {"web-1": "127.0.0.1:7947", "Köln 2": "127.0.0.1:7948", "web #3": "127.0.0.1:7949"}


@pytest.mark.parametrize(
    ("sample", "missing"),
    [("snapshot_first.txt", {}), ("snapshot_missing.txt", {"Köln 2": 60, "web #3": 60})],
)
def test_a_snapshot_has_its_members_and_their_missing_times(tmp_path, sample, missing):
    snapshot = Snapshot(str(copy_sample(sample, tmp_path / "members")))
    assert {name: str(address) for name, address in snapshot._known.items()} == MEMBERS
    assert snapshot._missing == dict.fromkeys(MEMBERS, 0) | missing


def test_a_key_file_has_its_keys_and_keeps_the_retired_and_former_ones(tmp_path, monkeypatch):
    monkeypatch.setattr(time, "time", lambda: WRITTEN + DAY / 2)
    ring = Keyring.load(copy_sample("keys.txt", tmp_path / "keys"))
    assert ring.list() == (Key(b"\x01" * 32), Key(b"\x02" * 32), Key(b"\x03" * 16))
    retired = Key(b"\x04" * 32)
    assert ring.find_retired(retired.id) == retired
    assert ring.snapshot.former == (retired.id,)


def test_a_key_file_tells_an_unconfirmed_removal_from_a_seen_one(tmp_path):
    ring = Keyring.load(copy_sample("keys_unconfirmed.txt", tmp_path / "keys"))
    assert ring.list() == (Key(b"\x01" * 32), Key(b"\x02" * 32))
    removed, given_up = Key(b"\x04" * 32), Key(b"\x05" * 32)
    assert ring.snapshot.former == (given_up.id, removed.id)
    assert ring.snapshot.unconfirmed == (given_up.id,)


def test_a_scenario_has_every_step_and_setting():
    path = SAMPLES / "scenario.json"
    written = json.loads(path.read_bytes())
    assert written.items() <= json.loads(Scenario.load(path).to_json()).items()


@pytest.mark.long
def test_an_agent_takes_every_option_of_its_file(tmp_path, monkeypatch):
    found = []

    async def run_agent(settings):
        found.append(settings)

    monkeypatch.setattr("trio_gossip.cli.agent.agent.run_agent", run_agent)
    monkeypatch.chdir(tmp_path)
    copy_sample("keys.txt", tmp_path / "keys")
    authority = trustme.CA()
    authority.cert_pem.write_to_path("ca.pem")
    certificate = authority.issue_cert("a.example")
    certificate.cert_chain_pems[0].write_to_path("member.pem")
    certificate.private_key_pem.write_to_path("member.key")

    result = run("agent", "--config", SAMPLES / "agent.toml")
    assert result.exit_code == 0, result.output
    (settings,) = found
    config = settings.config
    assert (config.name, config.cluster, config.detector) == ("a.example", "shop", "memberlist")
    assert (config.packet_bytes_max, config.tags) == (1200, {"role": "worker", "zone": "a"})
    assert (str(settings.bind), settings.advertise) == ("127.0.0.1:7946", "127.0.0.1:7947")
    assert (settings.seeds, settings.profile) == (("127.0.0.1:7948", "127.0.0.1:7949"), "fast")
    assert (settings.control, str(settings.http)) == ("agent.sock", "127.0.0.1:7980")
    assert (settings.as_json, settings.leave_at_eof, settings.on_event) == (True, True, ["true"])
    security = settings.security
    assert (security.keyring, security.label) == ("keys", b"shop")
    assert (security.accept_plain, security.send_plain, security.tls_packets) == (True, True, False)
    tls = security.tls
    assert (tls.certificate, tls.key, tls.ca) == ("member.pem", "member.key", "ca.pem")
