"""The snapshots of a SQLite view, as servers use them."""

import asyncio
import gc
import os
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest

import headwater as hw
from headwater import _sqlite


class Entries(hw.SQLiteState):
    schema = "CREATE TABLE t (data)"

    def handle(self, db, change):
        db.execute("INSERT INTO t VALUES (?)", [change.data])


@pytest.fixture
def state(tmp_path):
    return Entries(tmp_path / "view.db")


def rows(db):
    return db.execute("SELECT count(*) FROM t").fetchone()[0]


def count(view):
    with view.read() as db:
        return rows(db)


def test_open_reads_keep_their_snapshots_and_block_nothing(client, prefix, state):
    with client.view(prefix, state) as view, ExitStack() as stack:
        reads = []
        for _ in range(3):
            lsn = client.append(prefix, b"").lsn
            reads.append((stack.enter_context(read := view.read()), read, lsn))
        last = client.append(prefix, b"").lsn
        assert count(view) == 4
        for number, (db, read, lsn) in enumerate(reads, 1):
            with db:
                db.commit()
                db.rollback()
            assert rows(db) == number
            assert lsn <= read.lsn < last


def test_a_thread_per_request_leaves_no_files_open(client, prefix, state):
    with client.view(prefix, state) as view:
        counts = [count(view)]
        gc.disable()
        try:
            before = len(os.listdir("/proc/self/fd"))
            for _ in range(100):
                client.append(prefix, b"")
                thread = threading.Thread(target=lambda: counts.append(count(view)))
                thread.start()
                thread.join()
            assert len(os.listdir("/proc/self/fd")) < before + 10
        finally:
            gc.enable()
    assert counts == list(range(101))


def test_a_read_waits_for_a_connection_until_its_deadline(cluster, client, prefix, state):
    state.max_readers = 1
    with hw.Client.connect(cluster.nodes, timeout=2).view(prefix, state) as view, ThreadPoolExecutor() as pool:
        with view.read():
            with pytest.raises(hw.UnavailableError, match="max_readers"):
                count(view)
            waiting = pool.submit(count, view)
            with pytest.raises(TimeoutError):
                waiting.result(0.1)
        assert waiting.result() == 0
        with view.read() as db:
            db.close()
        assert count(view) == 0
    state.max_readers = 0
    with pytest.raises(hw.InvalidArgumentError, match="max_readers"):
        client.view(prefix, state)


def test_many_tasks_share_few_connections_although_some_are_cancelled(cluster, prefix, state):
    state.max_readers = 2
    connections = set()

    async def read(view):
        async with view.read() as db:
            connections.add(db)
            await asyncio.sleep(0.001)
            return rows(db)

    async def main():
        client = await hw.AsyncClient.connect(cluster.nodes, timeout=30)
        async with await client.view(prefix, state) as view:
            tasks = [asyncio.create_task(read(view)) for _ in range(150)]
            for task in tasks[::2]:
                await asyncio.sleep(0.001)
                task.cancel()
            assert await asyncio.gather(*tasks[1::2]) == [0] * 75
            async with view.read() as first, view.read() as second:
                assert connections == {first, second}

    asyncio.run(main())


def test_overlapping_reads_do_not_let_sqlites_wal_grow(client, prefix, tmp_path, monkeypatch):
    monkeypatch.setattr(_sqlite, "_WAL_BYTES", 1 << 20)
    monkeypatch.setattr(_sqlite, "_CHECKPOINT_MS", 30_000)
    stop = threading.Event()

    def read():
        while not stop.is_set():
            with view.read(consistency="eventual"):
                stop.wait(0.02)

    with client.session().view(prefix, Entries(tmp_path / "db")) as view, ThreadPoolExecutor() as pool:
        readers = [pool.submit(read) for _ in range(4)]
        sizes = []
        try:
            for number in range(1, 61):
                client.append(prefix, bytes(100 << 10))
                assert count(view) == number
                sizes.append((tmp_path / "db-wal").stat().st_size)
        finally:
            stop.set()
        for reader in readers:
            reader.result()
    assert max(sizes) < 2 << 20
