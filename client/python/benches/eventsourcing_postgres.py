"""Compares the eventsourcing library on Headwater and on its PostgreSQL module.

    TEST_PROGRAMS=target/release PYTHONPATH=client/python/tests python client/python/benches/eventsourcing_postgres.py

It starts one RW and one PostgreSQL server, with default settings: both flush every commit to the disk that holds
TMPDIR, and neither replicates. The same application runs on both, over loopback TCP. Each round measures each workload
on both, in alternating order, and each ratio comes from one such pair. Events carry 200 bytes of text.
"""

import argparse
import multiprocessing
import os
import shutil
import signal
import socket
import subprocess
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ProcessPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory
from threading import Barrier
from uuid import UUID

from eventsourcing.application import Application
from eventsourcing.domain import Aggregate, event
from eventsourcing.persistence import Tracking
from eventsourcing.system import ProcessApplication
from local_cluster import Cluster, wait_until

Operation = Callable[[], object]


class Document(Aggregate):
    def __init__(self, text: str) -> None:
        self.text = text

    @event("Edited")
    def edit(self, text: str) -> None:
        self.text = text


def document(events: int = 1) -> Document:
    created = Document("x" * 200)
    for _ in range(events - 1):
        created.edit("y" * 200)
    return created


def save_one(env: dict[str, str], stack: ExitStack) -> Operation:
    app = stack.enter_context(Application[UUID](env))
    return lambda: app.save(document())


def save_many(env: dict[str, str], stack: ExitStack) -> Operation:
    app = stack.enter_context(Application[UUID](env))
    return lambda: app.save(document(100))


def save_tracked(env: dict[str, str], stack: ExitStack) -> Operation:
    app = stack.enter_context(ProcessApplication[UUID](env))
    return lambda: app.events.put(document().collect_events(), tracking=Tracking("upstream", time.monotonic_ns()))


def save_and_receive(env: dict[str, str], stack: ExitStack) -> Operation:
    app = stack.enter_context(Application[UUID](env))
    subscription = stack.enter_context(app.recorder.subscribe(app.recorder.max_notification_id()))
    return lambda: (app.save(document()), next(subscription))


def load(env: dict[str, str], stack: ExitStack) -> Operation:
    app = stack.enter_context(Application[UUID](env))
    app.save(saved := document(10))
    return lambda: app.repository.get(saved.id)


def read_notifications(env: dict[str, str], stack: ExitStack) -> Operation:
    app = stack.enter_context(Application[UUID](env))
    start = app.save(*(document() for _ in range(2000)))[0].notification.id
    return lambda: app.recorder.select_notifications(start, 2000)


WORKLOADS = {
    "Save 1 event": (save_one, 1),
    "Save 1 event, 8 processes": (save_one, 8),
    "Save 100 events": (save_many, 1),
    "Save 1 event with a tracking record": (save_tracked, 1),
    "Save 1 event and receive it from a subscription": (save_and_receive, 1),
    "Load an aggregate of 10 events": (load, 1),
    "Select 2,000 notifications": (read_notifications, 1),
}


def rate(workload: str, env: dict[str, str], seconds: float, ready: Barrier) -> float:
    with ExitStack() as stack:
        operation = WORKLOADS[workload][0](env, stack)
        for _ in range(10):
            operation()
        ready.wait(60)
        count, start = 0, time.perf_counter()
        while (elapsed := time.perf_counter() - start) < seconds:
            operation()
            count += 1
        return count / elapsed


@contextmanager
def postgres() -> Iterator[dict[str, str]]:
    installed = sorted(Path("/usr/lib/postgresql").glob("*/bin/initdb"))
    if not installed:
        raise SystemExit("no PostgreSQL server in /usr/lib/postgresql; run scripts/install-deps --postgres")
    programs = installed[-1].parent
    with socket.create_server(("127.0.0.1", 0)) as unused:
        port = str(unused.getsockname()[1])
    address = ["-h", "127.0.0.1", "-p", port]
    # PostgreSQL refuses to run as root.
    user = "postgres" if os.getuid() == 0 else None
    with TemporaryDirectory() as data:
        if user:
            shutil.chown(data, user)
        subprocess.check_output([programs / "initdb", "-A", "trust", "-U", "postgres", data], user=user, cwd=data)
        command = [str(programs / "postgres"), "-D", data, "-k", "", "--log-min-messages=fatal", *address]
        with subprocess.Popen(command, user=user, cwd=data) as server:
            try:
                probe = [str(programs / "pg_isready"), "-q", "-U", "postgres", *address]
                wait_until(lambda: subprocess.call(probe) == 0, "PostgreSQL serves")
                login = {f"POSTGRES_{key}": "postgres" for key in ["DBNAME", "USER", "PASSWORD"]}
                yield {
                    "PERSISTENCE_MODULE": "eventsourcing.postgres",
                    "POSTGRES_HOST": "127.0.0.1",
                    "POSTGRES_PORT": port,
                    **login,
                }
            finally:
                server.send_signal(signal.SIGINT)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=0.7, help="the duration of one measurement")
    options = parser.parse_args()
    if options.rounds <= 0 or options.seconds <= 0:
        parser.error("--rounds and --seconds must be above 0")
    with (
        TemporaryDirectory() as directory,
        Cluster(Path(directory), replicas=0) as cluster,
        postgres() as theirs,
        multiprocessing.Manager() as manager,
        ProcessPoolExecutor(8) as pool,
    ):
        ours = {"PERSISTENCE_MODULE": "headwater.eventsourcing", "HEADWATER_NODES": cluster.rw}
        print("| Operations/s | Headwater | PostgreSQL | Ratio |\n| --- | --- | --- | --- |")
        for workload, (_, processes) in WORKLOADS.items():
            # Concurrent processes would race to replace the SQL functions that the first workload has created.
            envs = [ours, theirs | {"CREATE_TABLE": "y" if processes == 1 else "n"}]
            rates: list[list[float]] = [[], []]
            for number in range(options.rounds):
                for side in (number % 2, 1 - number % 2):
                    ready = manager.Barrier(processes)
                    runs = [pool.submit(rate, workload, envs[side], options.seconds, ready) for _ in range(processes)]
                    rates[side].append(sum(run.result() for run in runs))
            ratios = [a / b for a, b in zip(*rates, strict=True)]
            spread = f"{median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})"
            print(f"| {workload} | {median(rates[0]):,.0f} | {median(rates[1]):,.0f} | {spread} |", flush=True)


if __name__ == "__main__":
    main()
