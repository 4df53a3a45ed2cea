"""Measures whether the RW's CPU time follows what has changed, or the number of shards.

    pip install ./client/python
    TEST_PROGRAMS=target/release PYTHONPATH=client/python/tests python client/python/benches/prefixes.py

Two lone RWs have 200,000 and 2,000,000 shards under one prefix, and take turns. Their feeds do not read the WAL.
"""

from collections.abc import Callable
from contextlib import ExitStack
from datetime import timedelta
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory
from time import clock_gettime_ns, sleep

from local_cluster import Cluster

from headwater import Client, Commit

SIZES = [200_000, 2_000_000]
ROUNDS = 15
COMMITS = 200


def user(number: int) -> str:
    return f"users/{number * 0x9E3779B97F4A7C15 % 2**64:016x}"


class Node:
    def __init__(self, stack: ExitStack, shards: int) -> None:
        directory = Path(stack.enter_context(TemporaryDirectory()))
        flags = ["--feed-wal", "off", "--retention-every", "1s", "--checkpoint-bytes", "4GiB"]
        self.cluster = stack.enter_context(Cluster(directory, *flags, replicas=0))
        self.client = Client.connect(self.cluster.nodes, timeout=60)
        for first in range(0, shards, 1000):
            commit = Commit()
            for number in range(first, first + 1000):
                commit = commit.append(user(number), b"")
            self.loaded = self.client.commit(commit).lsn

    def microseconds(self, work: Callable[["Node"], int]) -> float:
        """The CPU time for each of the operations that `work` counts."""
        # The kernel's clock for a process's CPU time has this id.
        clock = ~self.cluster.pids[0] << 3 | 2
        before = clock_gettime_ns(clock)
        count = work(self)
        return (clock_gettime_ns(clock) - before) / 1000 / count

    def commit(self, is_guarded: bool) -> int:
        """Writes under the prefix and, in between, beside it."""
        lsn = self.client.append("audit", b"").lsn
        for number in range(COMMITS):
            self.client.append("audit", b"")
            commit = Commit().if_prefix_unchanged("users/", lsn) if is_guarded else Commit()
            lsn = self.client.commit(commit.append(user(number), b"")).lsn
        return COMMITS

    def resume(self) -> int:
        """Reads the changes to the shards that `commit` has written."""
        with self.client.feed("users/", after=self.loaded) as feed:
            while not next(feed).caught_up:
                pass
        return 1

    def idle(self) -> int:
        self.client.append("audit", b"")
        sleep(1)
        return 1


def compare(name: str, nodes: list[Node], work: Callable[[Node], int]) -> None:
    rounds = [[node.microseconds(work) for node in nodes] for _ in range(ROUNDS)]
    few, many = map(median, zip(*rounds, strict=True))
    ratio = median(many / few for few, many in rounds)
    print(f"{name:44}{few:9.0f} µs, and {many:9.0f} µs with ten times the shards: {ratio:.2f}", flush=True)


def guard_ratio(node: Node) -> float:
    """Half of the plain pair's time is that of the write beside the prefix."""
    plain = node.microseconds(lambda node: node.commit(is_guarded=False)) / 2
    return (node.microseconds(lambda node: node.commit(is_guarded=True)) - plain) / plain


def main() -> None:
    with ExitStack() as stack:
        nodes = [Node(stack, shards) for shards in SIZES]
        for node in nodes:
            node.commit(is_guarded=False)
        compare("resuming a feed, 200 changes", nodes, Node.resume)
        compare("a guarded commit and a write beside it", nodes, lambda node: node.commit(is_guarded=True))
        print(f"guarded / plain commit: {median(guard_ratio(nodes[-1]) for _ in range(ROUNDS)):.2f}")
        for node in nodes:
            node.client.set_retention("users/", max_age=timedelta(days=1), tombstone_age=timedelta(days=1))
        # The first pass visits every shard, and a pause of ten times its duration follows.
        sleep(60)
        compare("a second of retention with nothing due", nodes, Node.idle)


if __name__ == "__main__":
    main()
