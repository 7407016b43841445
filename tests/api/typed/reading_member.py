"""A member that reads the random values of its seed's cluster, and prints each one that is wrong.

It can run under the previous release. Its argument is the seed's address.
"""

import sys
from pathlib import Path
from runpy import run_path

import trio

from trio_gossip import SharedValue, open_member

# The folder that holds `tests` also holds today's product, so it must stay off the path.
random_values = run_path(str(Path(__file__).with_name("random_values.py")), run_name="__main__")


async def main(seed):
    async with open_member("old", "127.0.0.1:0", join=[seed]) as cluster:
        await cluster.wait_ready()
        count = 0
        for key, case in random_values["cases_by_key"]().items():
            if cluster.shared.get(key) is None:  # the writer has refused it
                continue
            count += 1
            read = cluster.shared.get(SharedValue(key, case.reader))
            if random_values["picture"](read) != case.expected:
                print(f"{key}: {read!a}")
        print(f"read {count}")


if __name__ == "__main__":
    trio.run(main, sys.argv[1])
