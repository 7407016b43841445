"""Each step of the tutorial, taken from its page and run as its reader would."""

import re
import signal
import time

import pytest

from tests.project.files import ROOT, project_files
from tests.project.terminal import PATIENCE, Terminal, split_session
from tests.project.tutorial import app_after, blocks
from tests.testing.nested_pytest import run_pytest

pytest_plugins = ["pytester"]
pytestmark = [pytest.mark.sockets, pytest.mark.long]


@pytest.fixture
def terminal(tmp_path):
    for name in ("fastapi", "uvicorn", "websockets"):
        pytest.importorskip(name)
    with Terminal(tmp_path) as terminal:
        yield terminal


def with_workers(script, count):
    """Change a script's number of workers. The test of the wheel starts all three."""
    assert "--workers 3" in script
    return script.replace("--workers 3", f"--workers {count}")


def serve(terminal, step):
    terminal.save("app.py", app_after(step))
    return terminal.run(with_workers(blocks(1, "sh")[0], 2))


def wait_for_output(terminal, command, text):
    deadline = time.monotonic() + PATIENCE
    while text not in (output := terminal.run_here(command).output):
        assert time.monotonic() < deadline, output
        time.sleep(0.2)


def check_chat(*hosts):
    from websockets.sync.client import connect

    urls = [f"ws://{host}:8000/chat/lobby" for host in (hosts[0], hosts[-1])]
    with connect(urls[0], proxy=None) as ann, connect(urls[1], proxy=None) as bob:
        bob.send("hello")
        assert ann.recv(PATIENCE) == bob.recv(PATIENCE) == "hello"


(PUT, _), (GET, FLAG) = split_session(blocks(1, "console")[0])


def test_no_recipe_names_its_store_in_the_code_or_puts_it_in_the_working_directory():
    docs = ROOT / "docs"
    pages = [ROOT / "README.md", docs / "index.md", docs / "start/tutorial_fastapi.md"]
    files = [*pages, *project_files(docs, ".py"), *project_files(docs / "deploy", ".yaml")]
    text = "".join(each.read_text() for each in files)
    assert not re.findall(r"""_member\(.*store=["'].*""", text)
    assert set(re.findall(r"TRIO_GOSSIP_STORE(?:=|: |, value: )(.)", text)) == {"/", "~"}


def test_steps_1_to_3_keep_a_flag_through_a_restart_that_adds_a_chat_and_a_job(terminal):
    server = serve(terminal, 1)
    wait_for_output(terminal, "trio-gossip members", "2 of 2")
    assert terminal.curl(GET) == (200, ['{"beta":null}'])
    assert terminal.curl(PUT) == (204, [])
    terminal.curl_until(GET, 200, FLAG)
    server.press_ctrl_c()
    assert server.wait() == 0

    serve(terminal, 3)
    assert terminal.curl(GET) == (200, FLAG)
    wait_for_output(terminal, "trio-gossip members", "2 of 2")
    check_chat(terminal.host)
    wait_for_output(terminal, "trio-gossip jobs", "1 scheduled")
    assert "succeeded" in terminal.start("trio-gossip jobs run report").read_all()


def test_step_4_passes(terminal):
    pytest.importorskip("pytest_asyncio")
    terminal.save("app.py", app_after(4))
    terminal.save("test_app.py", blocks(4, "python")[0])
    assert "5 passed" in terminal.start(blocks(4, "sh")[0]).read_all()


def test_step_4_loses_the_flag_in_a_crash_only_without_confirm(pytester):
    pytest.importorskip("fastapi")
    pytester.makepyfile(test_app=blocks(4, "python")[0].replace("terminate", "crash"))
    pytester.makepyfile(app=app_after(4))
    run_pytest(pytester, plugins="asyncio").assert_outcomes(passed=1)

    pytester.makepyfile(app=app_after(4).replace("    await app.state.cluster.confirm()\n", ""))
    result = run_pytest(pytester, plugins="asyncio")
    result.assert_outcomes(failed=1)
    assert "{'beta': None}" in result.stdout.str()


def test_steps_5_to_7_join_three_hosts_and_stop_a_deploy_with_a_wrong_key(terminal, tmp_path):
    (folder := tmp_path / "other").mkdir()
    (tmp_path / "third").mkdir()
    other = terminal.enter_context(Terminal(folder))
    third = terminal.enter_context(Terminal(tmp_path / "third"))
    hosts = {"10.0.0.1": terminal.host, "10.0.0.2": other.host, "10.0.0.3": third.host}
    script = re.sub(r"10\.0\.0\.\d", lambda found: hosts[found[0]], blocks(6, "sh")[0])
    script = script.replace("unset TRIO_GOSSIP_BIND", "export TRIO_GOSSIP_BIND=127.0.0.1")
    script = script.replace('sudo install -d -o "$USER" /', "mkdir -p ~/").replace("=/var", "=var")
    assert "\nexport TRIO_GOSSIP_BIND=" in script, "the test must stay on loopback"
    ((ready, _),) = split_session(blocks(7, "console")[0].replace("10.0.0.1", "127.0.0.1"))
    for each in (terminal, other, third):
        each.save("app.py", app_after(6))
        assert each.run_here(blocks(5, "sh")[0]).exit_code == 0
    wrong, right = (each.folder.joinpath("cluster.keys").read_text() for each in (other, terminal))
    for each in (other, third):
        each.save("cluster.keys", right)
    for each in (terminal, third):
        each.run(with_workers(script, 1))
    script = with_workers(script, 2)
    server = other.run(script)
    wait_for_output(terminal, "trio-gossip members", "4 of 4")
    terminal.curl(PUT)
    other.curl_until(GET, 200, FLAG)
    check_chat(terminal.host, other.host)
    for key, status in ((wrong, 503), (right, 200)):
        server.process.send_signal(signal.SIGTERM)
        server.wait()
        (folder / "cluster.keys").write_text(key)
        server = other.run(script)
        other.curl_until(ready, status, [])
    assert other.curl(GET) == (200, FLAG)
    assert (folder / "var/lib/shop/gossip.db").exists()
