"""Typed code beside a member of a release without declarations."""

import json
import os
import subprocess
import sys

import pytest

from tests.api.typed.game import GOOD, ILLEGAL, MOVE, Board, IllegalMoveError
from tests.compatibility.versions import importing_from, unpack
from trio_gossip import AnswerError, start_member

OLD_MEMBER = """
import json, sys
from trio_gossip import AnswerError, start_member

class IllegalMoveError(Exception):
    pass

def play(move):
    if move["word"] != "cat":
        raise IllegalMoveError("no")
    return {"words": [move["word"]]}

cluster = start_member("old", "127.0.0.1:0", join=sys.argv[1:], leave_linger=0)
cluster.answers_json("move")(play)
try:
    cluster.ask_json("new", "move", {"word": "x: y."})
except AnswerError as error:
    print(json.dumps([error.remote_type, error.remote_message]), flush=True)
sys.stdin.read()
"""


@pytest.mark.long
@pytest.mark.sockets
def test_each_side_calls_the_other_and_an_older_caller_gets_an_answer_error(tmp_path):
    def refuse(move):
        raise IllegalMoveError(move)

    unpack("0.5", tmp_path)
    with start_member("new", "127.0.0.1:0", leave_linger=0) as new:
        new.answers(MOVE)(refuse)
        with subprocess.Popen(
            [sys.executable, "-c", OLD_MEMBER, str(new.local.address)],
            cwd=tmp_path,
            env=os.environ | importing_from(tmp_path),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
        ) as old:
            assert json.loads(old.stdout.readline()) == ["IllegalMoveError", str(ILLEGAL)]
            assert new.ask("old", MOVE, GOOD) == Board(["cat"])
            with pytest.raises(AnswerError, match="IllegalMoveError: no"):
                new.ask("old", MOVE, ILLEGAL)
