"""A reload of gunicorn stops all workers together, so the manual never runs it without a store."""

import re

from tests.project.files import project_files
from tests.project.pages import DOCS

STARTS_GUNICORN = re.compile(r"(?m)^.*\bgunicorn [\w:]+ --.*")


def test_each_command_that_starts_gunicorn_has_a_store():
    pages = [path.read_text("utf-8") for path in project_files(DOCS, ".md")]
    commands = [command for page in pages for command in STARTS_GUNICORN.findall(page)]
    assert len(commands) >= 4
    assert [command for command in commands if "TRIO_GOSSIP_STORE=" not in command] == []
