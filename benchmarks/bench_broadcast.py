"""Measure the latency and packet cost of a broadcast to all members.

Two gossip modes run in turn on the same code. "eager" is the default. "rounds"
is eager_copies=0, which gossips in periodic rounds like memberlist.

Parts (--only):
  sockets: Real members on loopback, in two processes. "last member" is the
      time until all have the broadcast; on two cores, 100 members need about
      40 ms of CPU time for the packets of one broadcast alone. "packets per
      member" counts only packets above those of an idle cluster.
  single: One broadcast at a time among 1,000 simulated members, over links of
      1 ms.
  storm: 300 simulated members all announce a change within one second.
  losses: Consecutive broadcasts among 30 simulated members with 25 % packet
      loss, each until all members have it or 3 s have passed.

Checking the target for losses takes about an hour of one core. Use
--first-seed to split the work between two processes:

  bench_broadcast.py --only losses --loss-modes eager --loss-runs 100000
"""

from __future__ import annotations

import argparse

from broadcast import simulated, sockets
from common import harness

PARTS = {
    "sockets": sockets.sockets,
    "single": simulated.single,
    "storm": simulated.storm,
    "losses": simulated.losses,
}


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--quick", action="store_true", help="run briefly, as a smoke test")
    parser.add_argument("--only", choices=list(PARTS), help="run only this part")
    parser.add_argument("--bytes", type=int, default=100, help="payload size (default 100)")
    parser.add_argument("--sizes", type=int, nargs="+", help="members on sockets (default 30 100)")
    parser.add_argument("--rounds", type=int, help="broadcasts on sockets (default 20)")
    parser.add_argument("--processes", type=int, default=2, help="socket processes (default 2)")
    parser.add_argument("--nodes", type=int, help="simulated members (default 1000)")
    parser.add_argument("--runs", type=int, help="simulated broadcasts (default 40)")
    parser.add_argument("--storm", type=int, help="members in the storm (default 300)")
    parser.add_argument("--storm-seconds", type=float, default=90.0, help="storm timeout")
    parser.add_argument("--loss-runs", type=int, help="broadcasts with losses (default 500)")
    modes = list(simulated.LOSS_MODES)
    parser.add_argument(
        "--loss-modes",
        nargs="+",
        default=modes,
        choices=modes,
        metavar="MODE",
        help=f"modes for losses: {', '.join(map(repr, modes))} (default all)",
    )
    parser.add_argument("--first-seed", type=int, default=0, help="first seed for losses")
    options = parser.parse_args()
    defaults = {
        "sizes": ([10], [30, 100]),
        "rounds": (2, 20),
        "nodes": (100, 1000),
        "runs": (3, 40),
        "storm": (50, 300),
        "loss_runs": (20, 500),
    }
    for name, (quick, normal) in defaults.items():
        if getattr(options, name) is None:
            setattr(options, name, quick if options.quick else normal)
    harness.describe_run(
        "Broadcasts: eager gossip compared with memberlist's rounds", vars(options)
    )
    for name, part in PARTS.items():
        if options.only in (None, name):
            part(options)
    harness.finish()


if __name__ == "__main__":
    main()
