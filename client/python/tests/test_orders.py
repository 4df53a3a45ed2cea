"""Runs examples/orders.py."""

import json
import runpy
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

import pytest
from local_cluster import Cluster

from headwater import Client

EXAMPLE = str(Path(__file__).parents[1] / "examples/orders.py")


@pytest.fixture(autouse=True)
def node(tmp_path, monkeypatch):
    with Cluster(tmp_path, replicas=0) as cluster:
        monkeypatch.setenv("HEADWATER_NODES", cluster.rw)
        yield cluster.rw


@contextmanager
def started(*arguments):
    command = [sys.executable, EXAMPLE, *arguments]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as process:
        try:
            yield process
        finally:
            process.kill()


def run(*arguments, status=0):
    with started(*arguments) as process:
        output, _ = process.communicate()
    assert process.returncode == status, output
    return output.strip()


def revenue(database):
    return json.loads(run("project", database).splitlines()[-1])


def test_commands(tmp_path):
    for command in ["place 1 ann 2500", "place 2 ann 400", "pay 1", "cancel 2"]:
        run(*command.split())
    assert run("place", "1", "bob", "1", status=1) == "order 1 already exists"
    assert run("pay", "2", status=1) == "order 2 is already cancelled"
    assert run("pay", "3", status=1) == "order 3 does not exist"
    assert revenue(tmp_path / "db") == revenue(tmp_path / "db") == {"ann": 2500}


def test_a_killed_projection_resumes(node, tmp_path):
    example, stop = runpy.run_path(EXAMPLE), threading.Event()

    def sell():
        sold = 0
        with Client.connect(node, timeout=30) as client:
            while not stop.is_set():
                example["place"](client, str(sold), "ann", 1)
                example["finish"](client, str(sold), "paid")
                sold += 1
        return sold

    with ThreadPoolExecutor() as pool:
        sold = pool.submit(sell)
        try:
            for _ in range(4):
                with started("project", tmp_path / "db", "--follow") as projection:
                    totals = set()
                    while len(totals) < 5:
                        totals.add(json.loads(projection.stdout.readline()).get("ann"))
        finally:
            stop.set()
    assert revenue(tmp_path / "db") == {"ann": sold.result()}


def test_concurrent_registrations_keep_addresses_unique(node):
    register = runpy.run_path(EXAMPLE)["register"]
    with Client.connect(node, timeout=30) as client, ThreadPoolExecutor(8) as pool:
        attempts = [pool.submit(register, client.session(), f"c{n}", f"{n // 8}@example.com") for n in range(80)]
        refusals = [error for attempt in attempts if (error := attempt.exception())]
        assert all("already belongs" in str(error) for error in refusals)
        assert (len(refusals), len(client.names("customers/"))) == (70, 10)
    run("register", "ann", "ann@example.com")
    assert run("register", "bob", "ann@example.com", status=1) == "ann@example.com already belongs to ann"
