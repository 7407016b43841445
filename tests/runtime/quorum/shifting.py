"""A measurement of what ``quorum`` does not promise: current reads while a partition shifts.

Three hosts are listed. One after another is cut off, four times and with no healing in between.
Run ``python -m tests.runtime.quorum.shifting FIRST COUNT [DETECTOR]``. A count of 1 prints the
story.
"""

import logging
import sys
from collections import Counter

import trio

from tests.runtime.quorum.histories import History, play

PARTITION_SECONDS = [2, 3.5, 5, 8, 30]
POLL_SECONDS = 0.05


class ShiftingHistory(History):
    """A history that times the broken promises.

    Attributes:
        stale_seconds: For each key, the longest time for which a ready worker has lacked it,
            although its flush has not named that worker.
        confirmed: The keys whose flush has named nobody, on a writer that was ready afterwards.
        overlap_seconds: The longest time for which the singleton has had two runners.
    """

    def __init__(self, *arguments):
        super().__init__(*arguments)
        self.stale_seconds = Counter()
        self.confirmed = set()
        self.overlap_seconds = 0

    async def shifting_partition(self):
        self.nursery.start_soon(self.time_overlaps)
        for worker in self.workers:
            worker.is_hit = True

        far = None
        for _ in range(4):
            far = self.rng.choice([name for name in self.listed if name != far])
            self.note(f"cut off {self.workers_on(far)}")
            with self.network.isolate(self.hosts[far]), self.silencing(self.workers_on(far)):
                await trio.sleep(self.rng.choice(PARTITION_SECONDS))
        self.note("heal")

    def judge_flush(self, writer, key, named):
        if writer.is_ready and not named:
            self.confirmed.add(key)
        super().judge_flush(writer, key, named)

    def judge_data(self, worker, moment):
        for key in sorted(worker.lacked_keys):
            if worker.revoked.get(key) is None:
                self.nursery.start_soon(self.time_stale_reads, worker, key)
        super().judge_data(worker, moment)

    async def time_stale_reads(self, worker, key):
        seconds = 0
        while worker in self.workers and worker.revoked.get(key) is None:
            if worker.is_ready:
                seconds += POLL_SECONDS
                self.stale_seconds[key] = max(self.stale_seconds[key], seconds)
            await trio.sleep(POLL_SECONDS)

    async def time_overlaps(self):
        seconds = 0
        while True:
            seconds = seconds + POLL_SECONDS if len(self.runners) > 1 else 0
            self.overlap_seconds = max(self.overlap_seconds, seconds)
            await trio.sleep(POLL_SECONDS)


def play_shifting(seed, detector):
    return play(seed, "shifting_partition", "three listed", detector, ShiftingHistory)


def main(first, number, detector="evidence"):
    logging.getLogger().addHandler(logging.NullHandler())
    for seed in range(first, first + number):
        history = play_shifting(seed, detector)
        if number == 1:
            print(*history.story, sep="\n")
        stale = max(history.stale_seconds.values(), default=0)
        confirmed = max(history.stale_seconds[key] for key in history.confirmed)
        print(
            f"seed {seed}: stale for {stale:.2f} s ({confirmed:.2f} s if confirmed),",
            f"two runners for {history.overlap_seconds:.2f} s, broken: {sorted(history.broken)}",
            flush=True,
        )


if __name__ == "__main__":
    main(int(sys.argv[1]), int(sys.argv[2]), *sys.argv[3:])
