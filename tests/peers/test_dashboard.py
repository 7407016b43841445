"""The dashboard's first panel names what is wrong, and nothing else. Prometheus evaluates it."""

from __future__ import annotations

import json
import subprocess

import pytest
import yaml

from tests.peers.test_alerts import needs_prometheus
from tests.project.files import ROOT
from trio_gossip.metrics import PREFIX


def calls(name, **per_minute):
    """Return the series of a call that is served at a steady rate of each outcome."""
    return {
        f'calls_total{{call="{name}",side="served",outcome="{outcome}"}}': f"0+{count}x10"
        for outcome, count in per_minute.items()
    }


# Each case: ten minutes of some series, and the lines that the panel then shows.
CASES = [
    ({'trouble{kind="slow",member="a"}': "0x10", 'ready{member="a"}': "1x10"}, []),
    ({'trouble{kind="slow",member="a"}': "1x10"}, ["slow"]),
    ({'ready{member="a"}': "0x10", 'worker_up{member="b"}': "0x10"}, ["not ready", "hangs"]),
    ({'trouble{kind="no quorum",member="a"}': "1x10"}, ["no quorum"]),
    (
        {'quorum_host_silent{host="web-1"}': "0x10", 'quorum_host_silent{host="web-2"}': "1x10"},
        ["no response from web-2"],
    ),
    ({'job_failures{key="mail"}': "0x10", 'job_overdue_seconds{key="mail"}': "0x10"}, []),
    (
        {'job_failures{key="mail"}': "1x10", 'job_overdue_seconds{key="mail"}': "60x10"},
        ["failing job mail", "overdue job mail"],
    ),
    ({'job_running{key="mail",member="a"}': "1x10"}, []),
    (
        {f'job_running{{key="mail",member="{name}"}}': "1x10" for name in "ab"},
        ["two runners of the job mail"],
    ),
    (calls("greet", answered=96, raised=4, busy=100), []),
    (
        calls("greet", answered=94, raised=6, busy=100) | calls("ping", answered=1000, raised=0),
        ["failing call greet"],
    ),
    ({"expiring_used_ratio": "0.79x10", "shared_used_ratio": "0.79x10"}, []),
    (
        {"expiring_used_ratio": "0.81x10", "shared_used_ratio": "0.81x10"},
        ["expiring maps nearly full", "shared state nearly full"],
    ),
]


@pytest.mark.peers
@needs_prometheus
@pytest.mark.parametrize(("series", "shown"), CASES)
def test_the_first_panel_names_what_is_wrong(tmp_path, series, shown):
    panel = json.loads((ROOT / "docs" / "grafana.json").read_text())["panels"][0]
    (target,) = panel["targets"]
    query = target["expr"].replace("$instance", ".*").replace("$__rate_interval", "5m")
    samples = [{"labels": f'{{kind="{line}"}}', "value": 1} for line in shown]
    test = {"expr": f"count by (kind) ({query})", "eval_time": "10m", "exp_samples": samples}
    inputs = [{"series": PREFIX + name, "values": values} for name, values in series.items()]
    case = {"interval": "1m", "input_series": inputs, "promql_expr_test": [test]}
    file = tmp_path / "cases.yaml"
    file.write_text(yaml.safe_dump({"tests": [case]}))
    done = subprocess.run(
        ["promtool", "test", "rules", file], capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stdout + done.stderr
