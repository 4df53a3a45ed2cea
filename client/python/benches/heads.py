"""Compares a strong head with a redis-py GET on loopback. It starts an RW and a Redis without persistence.

    pip install ./client/python 'redis[hiredis]'
    TEST_PROGRAMS=target/release PYTHONPATH=client/python/tests python client/python/benches/heads.py

One thread reads 1,000 keys of 256 bytes in turn, without concurrent writes. Each round times every variant, and divides
the mean latency of Redis by the variant's. The output has the median and the range over the rounds.
"""

import asyncio
import socket
import subprocess
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory
from time import perf_counter

import redis
from local_cluster import Cluster, wait_until

from headwater import AsyncClient, Client, ReplicaOptions

KEYS = [f"key/{number}" for number in range(1000)]
ROUNDS = 9
SECONDS = 0.3
BASELINE = "redis-py GET"


@contextmanager
def redis_server(directory: Path) -> Iterator[redis.Redis]:
    with socket.create_server(("127.0.0.1", 0)) as probe:
        port = probe.getsockname()[1]
    log = directory / "redis.log"
    command = ["redis-server", "--bind", "127.0.0.1", "--port", str(port), "--save", ""]
    with log.open("w") as output, subprocess.Popen(command, cwd=directory, stdout=output) as server:
        try:
            wait_until(lambda: "Ready to accept" in log.read_text(), "Redis serves")
            # One connection is faster than the default pool.
            yield redis.Redis("127.0.0.1", port, single_connection_client=True)
        finally:
            server.kill()


def read_all(read: Callable[[str], object]) -> None:
    for key in KEYS:
        assert read(key)


async def await_all(client: AsyncClient) -> None:
    for key in KEYS:
        assert await client.head(key)


def microseconds(one_pass: Callable[[], None]) -> float:
    one_pass()
    start, reads = perf_counter(), 0
    while (elapsed := perf_counter() - start) < SECONDS:
        one_pass()
        reads += len(KEYS)
    return elapsed / reads * 1e6


def summary(values: list[float]) -> str:
    return f"{median(values):.2f} ({min(values):.2f} to {max(values):.2f})"


def main() -> None:
    with TemporaryDirectory() as directory, asyncio.Runner() as runner, ExitStack() as stack:
        peer = stack.enter_context(redis_server(Path(directory)))
        nodes = stack.enter_context(Cluster(Path(directory), "--embedded-read-leases", "on", replicas=0)).nodes
        client = Client.connect(nodes)
        for key in KEYS:
            peer.set(key, bytes(256))
            client.append(key, bytes(256))
        shm = ReplicaOptions(transport="shm")
        leased = Client.connect(nodes, replica=ReplicaOptions(transport="tcp", read_lease=True))
        wait_until(lambda: leased.replica_status().read_lease == "held", "the replica holds a lease")
        async_replica = runner.run(AsyncClient.connect(nodes, replica=shm))
        async_client = runner.run(AsyncClient.connect(nodes))
        variants: dict[str, Callable[[], None]] = {
            BASELINE: partial(read_all, peer.get),
            "replica, shm": partial(read_all, Client.connect(nodes, replica=shm).head),
            "replica, tcp with a lease": partial(read_all, leased.head),
            "replica, shm, asyncio": lambda: runner.run(await_all(async_replica)),
            "replica, tcp": partial(read_all, Client.connect(nodes, replica=ReplicaOptions(transport="tcp")).head),
            "client": partial(read_all, client.head),
            "client, asyncio": lambda: runner.run(await_all(async_client)),
        }
        rounds = [{name: microseconds(variant) for name, variant in variants.items()} for _ in range(ROUNDS)]
    print(f"redis-py {redis.__version__}, hiredis: {redis.utils.HIREDIS_AVAILABLE}")
    print(f"{'':28}{'mean µs':30}Redis / this")
    for name in variants:
        ratios = [times[BASELINE] / times[name] for times in rounds]
        print(f"{name:28}{summary([times[name] for times in rounds]):30}{summary(ratios)}")


if __name__ == "__main__":
    main()
