"""Runs many commands of the previous release in one process.

Each line of input has a command's words as JSON, and gets its exit code and output in response.
"""

import json
import sys

from click.testing import CliRunner

from trio_gossip.cli.commands import commands

for line in sys.stdin:
    result = CliRunner().invoke(commands, json.loads(line), catch_exceptions=False)
    print(json.dumps([result.exit_code, result.stdout]), flush=True)
