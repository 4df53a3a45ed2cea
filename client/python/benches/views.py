"""Measures strong reads of views, and the cost of many maps of heads. Each part starts an RW and two ROs.

    pip install ./client/python
    TEST_PROGRAMS=target/release PYTHONPATH=client/python/tests python client/python/benches/views.py [reads|maps]

The prefix has 1,000 shards of 256 bytes. Another process appends to another prefix 500 times per second.
"""

import multiprocessing
import resource
import sqlite3
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from multiprocessing.connection import Connection
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory
from time import clock_gettime_ns, perf_counter, sleep

from local_cluster import Cluster, wait_until

from headwater import Change, Client, ReplicaOptions, SQLiteState, View

PREFIX = "key/"
KEYS = [f"{PREFIX}{number}" for number in range(1000)]
DATA = bytes(256)
QUERY = "SELECT data FROM heads WHERE name = ?"
WRITES_PER_SECOND = 500
ROUNDS = 41
MAPS = 1000
# Each map's client requests the RW's status once in this time.
SURVEY_SECONDS = 62


class Heads(SQLiteState):
    schema = "CREATE TABLE heads (name TEXT PRIMARY KEY, data BLOB)"

    def handle(self, db: sqlite3.Connection, change: Change) -> None:
        db.execute("REPLACE INTO heads VALUES (?, ?)", [change.shard, change.data])


@contextmanager
def process(run: Callable[[list[str], Connection], None], nodes: list[str]) -> Iterator[object]:
    """Runs a function in a new process, and yields its first message."""
    receiver, sender = multiprocessing.Pipe(duplex=False)
    child = multiprocessing.get_context("spawn").Process(target=run, args=(nodes, sender))
    child.start()
    sender.close()
    try:
        yield receiver.recv()
    finally:
        child.kill()
        child.join()


def write(nodes: list[str], ready: Connection) -> None:
    client = Client.connect(nodes)
    for key in [*KEYS, "other"]:
        client.append(key, DATA)
    ready.send(None)
    while True:
        client.append("other", DATA)
        sleep(-perf_counter() % (1 / WRITES_PER_SECOND))


@contextmanager
def busy_cluster(*flags: str) -> Iterator[tuple[Cluster, Path]]:
    with TemporaryDirectory() as path, Cluster(Path(path), *flags) as cluster, process(write, cluster.nodes):
        yield cluster, Path(path)


def guarded(view: View[sqlite3.Connection]) -> None:
    for key in KEYS:
        with view.read() as db:
            assert db.execute(QUERY, (key,)).fetchone()


def unguarded(db: sqlite3.Connection) -> None:
    for key in KEYS:
        assert db.execute(QUERY, (key,)).fetchone()


def heads(client: Client) -> None:
    for key in KEYS:
        assert client.head(key)


def microseconds(one_pass: Callable[[], None]) -> float:
    start, reads = perf_counter(), 0
    while (elapsed := perf_counter() - start) < 0.1:
        one_pass()
        reads += len(KEYS)
    return elapsed / reads * 1e6


def report(name: str, pairs: list[tuple[float, float]]) -> None:
    """Prints the medians of both figures, and the median and range of their ratio."""
    ratios, (ours, baseline) = [a / b for a, b in pairs], map(median, zip(*pairs, strict=True))
    spread = f"{min(ratios):.2f} to {max(ratios):.2f}"
    print(f"{name:48}{ours:7.1f} µs /{baseline:7.1f} µs = {median(ratios):.2f} ({spread})", flush=True)


def compare(name: str, ours: Callable[[], None], baseline: Callable[[], None]) -> None:
    report(name, [(microseconds(ours), microseconds(baseline)) for _ in range(ROUNDS)])


def read_embedded(name: str, options: ReplicaOptions) -> None:
    with busy_cluster("--embedded-read-leases", "on") as (cluster, directory), ExitStack() as stack:
        client = stack.enter_context(Client.connect(cluster.nodes, replica=options))
        wait_until(lambda: client.replica_status().read_lease != "waiting", "the replica has its lease, if any")
        view, db = stack.enter_context(client.view(PREFIX, Heads(directory / "db"))), sqlite3.connect(directory / "db")
        compare(f"replica, {name} / unguarded", partial(guarded, view), partial(unguarded, db))


def read_remote(name: str, *flags: str) -> None:
    with busy_cluster(*flags) as (cluster, directory):
        client = Client.connect(cluster.nodes[1], read_from="named", forward_to_rw=False)
        with client.view(PREFIX, Heads(directory / "db")) as view:
            compare(f"RO, {name} / strong head", partial(guarded, view), partial(heads, client))


def reads() -> None:
    read_embedded("shm", ReplicaOptions(prefixes=[PREFIX], transport="shm"))
    read_embedded("tcp with a lease", ReplicaOptions(prefixes=[PREFIX], transport="tcp", read_lease=True))
    read_remote("shm")
    read_remote("tcp", "--transport", "tcp", "--read-lease", "off")
    read_remote("tcp with a lease", "--transport", "tcp", "--read-lease", "on")


def resident_bytes() -> int:
    return int(Path("/proc/self/statm").read_text().split()[1]) * resource.getpagesize()


def open_maps(nodes: list[str], ready: Connection) -> None:
    """Gives each map its own client, as in a fleet. Their memory includes those clients."""
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    before, data, maps, sizes = resident_bytes(), sum(len(key) + len(DATA) for key in KEYS), [], []
    for _ in range(MAPS):
        maps.append(Client.connect(nodes).head_map(PREFIX))
        assert maps[-1].get(KEYS[-1])
        sizes.append(((resident_bytes() - before) / len(maps) - data) / 2**20)
    ready.send(f"memory beyond the data: {sizes[0]:.2f} MiB for the first map, {sizes[-1]:.2f} on average")
    sleep(3600)


def cpu_per_write(cluster: Cluster, seconds: float) -> list[float]:
    """Microseconds, for each node."""

    def sample() -> tuple[int, list[int]]:
        head = client.head("other")
        assert head
        # The kernel's clock for a process's CPU time has this id.
        return head.seqno, [clock_gettime_ns(~pid << 3 | 2) for pid in cluster.pids]

    client = Client.connect(cluster.nodes)
    first, before = sample()
    sleep(seconds)
    last, after = sample()
    return [(end - start) / 1000 / (last - first) for start, end in zip(before, after, strict=True)]


def maps() -> None:
    with busy_cluster() as (cluster, _):
        rounds = []
        for _round in range(3):
            without = cpu_per_write(cluster, 15)
            with process(open_maps, cluster.nodes) as memory:
                rounds.append((cpu_per_write(cluster, SURVEY_SECONDS), without))
            sleep(1)
    for node, name in enumerate(["RW", "first RO", "second RO"]):
        report(f"{name}, CPU per write, {MAPS} maps / none", [(a[node], b[node]) for a, b in rounds])
    print(memory)


if __name__ == "__main__":
    for part in sys.argv[1:] or ["reads", "maps"]:
        {"reads": reads, "maps": maps}[part]()
