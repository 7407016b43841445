"""Each step of the tutorial on trio, taken from its page and run as its reader would."""

import re
from textwrap import indent

import pytest

from tests.project.files import ROOT
from tests.project.pages import code_blocks
from tests.project.terminal import Terminal, split_session

pytestmark = [pytest.mark.sockets, pytest.mark.long]

PAGE = (ROOT / "docs" / "start/tutorial_trio.md").read_text()


def blocks(step, language):
    section = re.split(r"\n## \d\. .+\n", PAGE)[step]
    return code_blocks(section, language)


@pytest.fixture
def terminal(tmp_path):
    pytest.importorskip("httpx")
    with Terminal(tmp_path) as terminal:
        terminal.save("worker.py", blocks(1, "python")[0])
        terminal.save("crawl.py", blocks(2, "python")[0])
        terminal.save("test_crawler.py", blocks(3, "python")[0])
        yield terminal


def mend_worker(terminal):
    margin = " " * 12
    answer = margin + "return page\n"
    flush = indent(blocks(4, "python")[0], margin)
    terminal.save("worker.py", blocks(1, "python")[0].replace(answer, flush + answer))


def serve_site(terminal):
    mkdir, server = blocks(2, "sh")[0].splitlines()
    for folder in mkdir.split()[2:]:
        (terminal.folder / folder).mkdir(parents=True)
    assert terminal.start(server).read_line().startswith("Serving HTTP")


def run_session(terminal, block):
    """Start the last command of a console block, and return it with the lines that are shown."""
    session = split_session(block)
    program = terminal.run("\n".join(command for command, _ in session))
    _, shown = session[-1]
    return program, [line.replace("127.0.0.1", terminal.host) for line in shown]


def read_fetchers(lines):
    return dict(line.split(" fetched by ") for line in lines)


def check_crawl(terminal, block):
    """Compare a crawl's URLs with those that are shown, and return who fetched each."""
    crawl, shown = run_session(terminal, block)
    fetchers = read_fetchers(crawl.read_all().splitlines())
    assert crawl.wait() == 0
    # The owners depend on the URLs, and so on this terminal's address.
    assert list(fetchers) == list(read_fetchers(shown))
    return fetchers


def test_steps_1_and_2_crawl_a_site_with_one_worker(terminal):
    serve_site(terminal)
    worker, shown = run_session(terminal, blocks(2, "console")[0])
    worker.expect(*shown)
    crawl, shown = run_session(terminal, blocks(2, "console")[1])
    assert crawl.read_all().splitlines() == shown
    terminal.forks = True
    missing = terminal.start("python crawl.py http://127.0.0.1:8000/missing/")
    assert missing.read_all().endswith("/missing/ failed: HTTPStatusError")


def test_step_3_fails_with_the_story_that_is_shown(terminal):
    export = blocks(2, "console")[1].splitlines(keepends=True)[0]  # still set in that terminal
    tests, (summary,) = run_session(terminal, export + blocks(3, "console")[0])
    printed = tests.read_all()
    assert summary in printed
    assert "FAILED test_crawler.py::test_a_page_outlives_its_worker" in printed
    remaining = (line.strip() for line in printed.splitlines())
    for line in blocks(3, "text")[0].splitlines():
        assert line.strip() in remaining, printed


def test_step_4_mends_the_bug(terminal):
    mend_worker(terminal)
    tests, (summary,) = run_session(terminal, blocks(4, "console")[0])
    assert summary in tests.read_all()
    assert tests.wait() == 0


def test_steps_5_and_6_keep_a_stranger_out_and_survive_a_kill(terminal, capfd):
    mend_worker(terminal)
    serve_site(terminal)
    keygen, exports = blocks(5, "sh")
    assert terminal.run_here(keygen).exit_code == 0
    workers = {}
    for command in blocks(6, "sh")[0].splitlines():
        name = command.split()[-1]
        workers[name] = terminal.run(exports + command)
        workers[name].expect(f"{name} is ready")
        terminal.forks = True
    stranger = terminal.start("python crawl.py http://127.0.0.1:8000/", unset="TRIO_GOSSIP_KEYRING")

    before = check_crawl(terminal, blocks(6, "console")[0])
    victim = next(iter(before.values()))  # b may own no page at this terminal's address
    workers[victim].kill()
    after = check_crawl(terminal, blocks(6, "console")[1])

    assert before.items() <= after.items()
    assert victim not in {after[url] for url in after.keys() - before.keys()}
    assert stranger.read_all() == ""
    assert stranger.wait() == 1
    assert "JoinError" in capfd.readouterr().err
