"""A member of version 0.8 or later that obeys one command for each line of its input.

Arguments: a name, the key file, the port and the seeds. It responds with one line of JSON.
"""

import json
import sys

from trio_gossip import PeerUnreachableError, start_member
from trio_gossip_transports import Key, Keyring


def talk(cluster, text):
    """Write a key and call each peer twice. Return who has not confirmed, or failed which call."""
    name = cluster.local.name
    tokens = cluster.expiring("tokens", ttl=3600)
    tokens.set(f"{text} {name}", b"")
    unconfirmed = tokens.flush(timeout=30)
    failed = []
    for attempt in (1, 2):
        for member in cluster.members():
            try:
                cluster.ask(member.name, "echo", b"", timeout=30)
            except PeerUnreachableError:
                failed.append([member.name, attempt])
    return {"unconfirmed": unconfirmed, "failed": failed}


def rotate(cluster, path):
    (old,) = Keyring.load(path).list()
    new = Key.generate()
    cluster.keys.install(new)
    cluster.keys.use(new)
    cluster.keys.remove(old, leaked=True)


def main(name, path, port, *seeds):
    with start_member(name, f"127.0.0.1:{port}", join=seeds, keyring=path) as cluster:
        cluster.answers("echo")(lambda question: question.payload)
        cluster.wait_ready()
        print("null", flush=True)
        for line in sys.stdin:
            command, argument = line.split()
            response = None
            if command == "meet":
                cluster.wait_member(argument)
            elif command == "talk":
                response = talk(cluster, argument)
            elif command == "rotate":
                rotate(cluster, argument)
            else:
                response = sorted(item.key for item in cluster.expiring(argument, ttl=3600).items())
            print(json.dumps(response), flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
