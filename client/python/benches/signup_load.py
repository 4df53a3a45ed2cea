"""Runs examples/signup.py under uvicorn, through a failover and an erasure, while tombstones expire.

    pip install ./client/python fastapi uvicorn
    TEST_PROGRAMS=target/release PYTHONPATH=client/python/tests python client/python/benches/signup_load.py

Each client looks users up, and competes with the others for email addresses. It repeats each successful write under its
request id, and deletes half of its users. The program fails after a wrong response or a duplicate.
"""

import asyncio
import json
import os
import random
import re
import resource
import subprocess
import sys
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from datetime import timedelta
from pathlib import Path
from tempfile import TemporaryDirectory
from time import monotonic

from local_cluster import Cluster, wait_until

from headwater import Client, Commit

WORKERS = 3
CLIENTS = 150
LOOKUPS_PER_SIGN_UP = 20
RACES = 5
"""At first, all clients ask for the same address at the same moment, this many times."""
EXAMPLES = Path(__file__).parents[1] / "examples"


@dataclass(frozen=True)
class Usage:
    """Of all workers together."""

    memory_mib: int
    descriptors: int
    wal_mib: int


@dataclass
class Results:
    failures: list[str] = field(default_factory=list)
    latencies: dict[str, list[float]] = field(default_factory=dict)
    signed_up: int = 0
    deleted: list[str] = field(default_factory=list)
    users: dict[str, str] = field(default_factory=dict)
    """The email address of each new user that was not deleted."""
    usage: dict[str, Usage] = field(default_factory=dict)
    is_over: bool = False


@dataclass(frozen=True)
class Server:
    port: int
    workers: list[int]
    directory: Path

    def usage(self) -> Usage:
        pages = sum(int(Path(f"/proc/{pid}/statm").read_text().split()[1]) for pid in self.workers)
        descriptors = sum(len(os.listdir(f"/proc/{pid}/fd")) for pid in self.workers)
        wal_bytes = sum(path.stat().st_size for path in self.directory.glob("*.db-wal"))
        return Usage(pages * resource.getpagesize() >> 20, descriptors, wal_bytes >> 20)


@contextmanager
def serve(cluster: Cluster, directory: Path) -> Iterator[Server]:
    command = [sys.executable, "-B", "-m", "uvicorn", "--app-dir", str(EXAMPLES), "signup:app", "--no-access-log"]
    command += ["--port", "0", "--workers", str(WORKERS), "--timeout-worker-healthcheck", "60"]
    environment = {**os.environ, "HEADWATER_NODES": ",".join(cluster.nodes)}
    log = directory / "uvicorn.log"
    with log.open("wb") as output, subprocess.Popen(command, cwd=directory, env=environment, stderr=output) as process:
        try:
            wait_until(lambda: log.read_text().count("startup complete") == WORKERS, "the workers serve", seconds=600)
            [port] = re.findall(r"running on http://\S+:(\d+)", log.read_text())
            workers = re.findall(r"Started server process \[(\d+)", log.read_text())
            yield Server(int(port), list(map(int, workers)), directory)
        finally:
            process.terminate()


class Visitor:
    """One client of the service, with one connection."""

    def __init__(self, number: int, users: int, results: Results) -> None:
        self.number = number
        self.users = users
        self.results = results
        self.random = random.Random(number)

    async def request(self, method: str, path: str, statuses: set[int], key: str = "") -> tuple[int, bytes]:
        began = monotonic()
        self.writer.write(f"{method} {path} HTTP/1.1\r\nHost: localhost\r\nIdempotency-Key: {key}\r\n\r\n".encode())
        head = (await self.reader.readuntil(b"\r\n\r\n")).decode()
        length = re.search(r"content-length: (\d+)", head)
        body = await self.reader.readexactly(int(length[1])) if length else b""
        self.results.latencies.setdefault(method, []).append(monotonic() - began)
        status = int(head.split()[1])
        if status not in statuses:
            self.results.failures.append(f"{method} {path}: {status} {body!r}")
        return status, body

    async def expect_owner(self, email: str, name: str) -> None:
        status, body = await self.request("GET", f"/users?email={email}", {200})
        if status == 200 and json.loads(body) != [name]:
            self.results.failures.append(f"{email} belongs to {body!r} instead of {name}")

    async def sign_up(self, name: str, email: str) -> None:
        path = f"/users/{name}?email={email}"
        if (await self.request("PUT", path, {201, 409}, name))[0] != 201:
            return
        self.results.signed_up += 1
        await self.request("PUT", path, {201}, name)
        await self.expect_owner(email, name)
        if self.random.random() < 0.5:
            self.results.users[name] = email
            return
        for _ in range(2):
            await self.request("DELETE", f"/users/{name}", {204}, f"delete-{name}")
        self.results.deleted.append(name)

    async def run(self, port: int, start: asyncio.Barrier) -> None:
        self.reader, self.writer = await asyncio.open_connection("127.0.0.1", port)
        for race in range(RACES):
            await start.wait()
            await self.sign_up(f"racer-{self.number}-{race}", f"race-{race}@example.com")
        step = self.number
        while not self.results.is_over:
            step += 1
            user = self.random.randrange(self.users)
            if step % (LOOKUPS_PER_SIGN_UP + 1) == 0:
                # Concurrent clients often choose the same address.
                address = self.results.signed_up + self.random.randrange(CLIENTS)
                await self.sign_up(f"{user}-new-{self.number}-{step}", f"new-{address}@example.com")
            else:
                await self.expect_owner(f"{user}@example.com", str(user))
        self.writer.close()


async def operate(cluster: Cluster, server: Server, results: Results, sign_ups: int) -> None:
    """Runs the phases, each of which lasts for a number of successful sign-ups."""

    async def phase(name: str) -> None:
        goal = results.signed_up + sign_ups
        while results.signed_up < goal and not results.failures:
            await asyncio.sleep(0.05)
        results.usage[name] = server.usage()

    await phase("warming up")
    await phase("before the failover")
    await asyncio.to_thread(cluster.fail_over)
    await phase("after the failover")
    await asyncio.to_thread(cluster.cli, "erase")
    await phase("after the erasure")
    await phase("at the end")
    results.is_over = True


async def load(cluster: Cluster, server: Server, users: int, sign_ups: int) -> Results:
    results = Results()
    start = asyncio.Barrier(CLIENTS)
    visitors = [Visitor(number, users, results).run(server.port, start) for number in range(CLIENTS)]
    await asyncio.gather(operate(cluster, server, results, sign_ups), *visitors)
    return results


def verify(client: Client, results: Results, users: int) -> None:
    """Compares the cluster's shards with the responses."""
    with client.head_map("users/") as heads:
        stored = {name.removeprefix("users/"): head for name, head in heads.items()}
    new = {name: head.data.decode() for name, head in stored.items() if not name.isdigit()}
    if new != results.users or len(stored) - len(new) != users:
        results.failures.append(f"the cluster has other users: {new.items() ^ results.users.items()}")
    results.failures += [f"{name} was written twice" for name, head in stored.items() if head.seqno > 0]
    results.failures += [f"{email} has {count} users" for email, count in Counter(new.values()).items() if count > 1]
    first = f"users/{results.deleted[0]}"
    wait_until(lambda: not client.shards(first, deleted=True), "the first tombstone has expired")


def run(directory: Path, users: int, sign_ups: int) -> Results:
    flags = ["--commit", "flushed 1", "--election-timeout", "1s", "--retention-every", "500ms"]
    with Cluster(directory, *flags) as cluster, Client.connect(cluster.nodes, timeout=60) as client:
        cluster.cli("status", "--wait", "60s")
        client.set_retention("users/", tombstone_age=timedelta(seconds=2))
        for first in range(0, users, 1000):
            commit = Commit()
            for user in range(first, min(first + 1000, users)):
                commit = commit.append(f"users/{user}", f"{user}@example.com".encode())
            client.commit(commit)
        began = monotonic()
        with serve(cluster, directory) as server:
            print(f"{WORKERS} workers built their views of {users:,} users in {monotonic() - began:.0f} s", flush=True)
            began = monotonic()
            results = asyncio.run(load(cluster, server, users, sign_ups))
            report(results, monotonic() - began)
        verify(client, results, users)
    return results


def report(results: Results, seconds: float) -> None:
    print(f"{results.signed_up:,} sign-ups and {len(results.deleted):,} deletions in {seconds:.0f} s")
    for method, latencies in results.latencies.items():
        latencies.sort()
        p50, p99, longest = (latencies[int((len(latencies) - 1) * share)] * 1000 for share in (0.5, 0.99, 1))
        print(f"{method:7}{len(latencies):9,} requests; p50 {p50:.0f} ms, p99 {p99:.0f} ms, at most {longest:.0f} ms")
    for name, usage in results.usage.items():
        print(
            f"{name:20}{usage.memory_mib:5} MiB, {usage.descriptors:4} descriptors, {usage.wal_mib:3} MiB of SQLite WAL"
        )


if __name__ == "__main__":
    with TemporaryDirectory() as temporary:
        failures = run(Path(temporary), users=1_000_000, sign_ups=2000).failures
    print(f"{len(failures)} failures", *failures[:20], sep="\n")
    sys.exit(bool(failures))
