"""Views, their SQLite state and maps of heads. The cluster suite tests the protocol under faults."""

import asyncio
import sqlite3
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from datetime import timedelta

import pytest
from local_cluster import Cluster, wait_until

import headwater as hw


class Rows(hw.SQLiteState):
    """Has a row for each entry, and executes one that starts with `!` as SQL."""

    schema = """
        CREATE TABLE t (shard, seqno, PRIMARY KEY (shard, seqno));
        CREATE VIEW "a ""view" AS SELECT * FROM t;
        CREATE VIRTUAL TABLE search USING fts5(text) -- It has tables of its own.
    """
    handled = 0

    def handle(self, db, change):
        self.handled += 1
        if change.kind != "append":
            db.execute("DELETE FROM t WHERE shard = ? AND seqno <= ?", [change.shard, change.seqno])
            return
        db.execute("INSERT INTO t VALUES (?, ?)", [change.shard, change.seqno])
        if change.data.startswith(b"!"):
            db.execute(change.data[1:].decode())


@pytest.fixture
def path(tmp_path):
    return tmp_path / "view.db"


def count(view, **level):
    with view.read(**level) as db:
        return len(db.execute("SELECT * FROM t").fetchall())


@pytest.mark.parametrize("replica", [None, hw.ReplicaOptions(prefixes=["none"])], ids=["client", "replica"])
def test_threads_see_each_acknowledged_write(cluster, client, prefix, path, replica):
    def work(shard):
        for _ in range(50):
            written = client.append(shard, b"")
            with (read := view.read()) as db:
                assert db.execute("SELECT max(seqno) FROM t WHERE shard = ?", [shard]).fetchone() == (written.seqno,)
            assert read.lsn >= written.lsn
            assert heads.get(shard).seqno == written.seqno

    with hw.Client.connect(cluster.nodes, timeout=30, replica=replica) as reader:
        view, heads = reader.view(prefix, Rows(path)), reader.head_map(prefix)
    with view, heads, ThreadPoolExecutor() as pool:
        list(pool.map(work, [f"{prefix}{number}" for number in range(4)]))
        assert count(view, consistency=f"at-least:{client.delete(prefix + '0').lsn}") == 150
        assert [name for name, _ in heads.items()] == client.names(prefix)
        assert heads.get(prefix + "0") is None
        with pytest.raises(hw.InvalidArgumentError, match="prefix"):
            heads.get("other")
    for read in (lambda: count(view), heads.items):
        with pytest.raises(hw.ClosedError):
            read()


def test_asyncio_and_a_cancelled_read(cluster, client, prefix, path):
    class Gated(Rows):
        gate = threading.Lock()

        def handle(self, db, change):
            with self.gate:
                super().handle(db, change)

    async def rows(view):
        async with view.read() as db:
            await asyncio.sleep(0)
            return db.execute("SELECT seqno FROM t").fetchall()

    async def main():
        reader = await hw.AsyncClient.connect(cluster.nodes, timeout=30)
        async with await reader.view(prefix, Gated(path)) as view, await reader.head_map(prefix) as heads:
            with Gated.gate, pytest.raises(TimeoutError):
                client.append(prefix, b"")
                await asyncio.wait_for(rows(view), 0.1)
            written = client.append(prefix, b"last")
            assert await asyncio.gather(*(rows(view) for _ in range(20))) == [[(0,), (1,)]] * 20
            items = await heads.items()
            assert items == [(prefix, await heads.get(prefix))] == [(prefix, hw.Entry(1, b"last"))]
            assert items.lsn >= written.lsn

    asyncio.run(main())


def test_it_resumes_unless_its_schema_or_version_has_changed(client, prefix, path):
    def handled(**attributes):
        state, seqno = Rows(path), client.append(prefix, b"").seqno
        vars(state).update(attributes)
        with client.view(prefix, state) as view:
            assert count(view) == seqno + 1
        return state.handled

    assert [handled(), handled(), handled(version=2), handled(version=2)] == [1, 1, 3, 1]
    with pytest.raises(hw.ViewError, match="syntax"):
        handled(schema="CREATE nonsense")
    assert [handled(version=2), handled(version=2, schema="CREATE TABLE t (shard, seqno)")] == [2, 7]


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("isolation_level", "DEFERRED"),
        ("isolation_level", "EXCLUSIVE"),
        ("text_factory", bytes),
        *(("autocommit", value) for value in (True, False) if hasattr(sqlite3.Connection, "autocommit")),
    ],
)
def test_it_works_in_any_mode_that_configure_sets(client, prefix, path, name, value):
    class Configured(Rows):
        def configure(self, db):
            setattr(db, name, value)
            # With an isolation level, this begins a transaction.
            db.execute("CREATE TEMP TABLE scratch (x)")
            db.execute("INSERT INTO scratch VALUES (1)")

    with client.view(prefix, Configured(path)) as view, closing(sqlite3.connect(path, timeout=0)) as db:
        assert count(view) == 0
        client.append(prefix, b"")
        wait_until(lambda: db.execute("SELECT * FROM t").fetchall(), "the view has committed")
        wait_until(lambda: db.execute("PRAGMA wal_checkpoint(TRUNCATE)").fetchall() == [(0, 0, 0)], "the WAL is empty")
        assert count(view) == 1
    with client.view(prefix, state := Configured(path)) as view, closing(sqlite3.connect(path, timeout=0)) as db:
        assert (count(view), state.handled) == (1, 0)
        client.commit(hw.Commit().append(prefix, b"").append(prefix, b"!COMMIT"))
        with pytest.raises(hw.ViewError):
            count(view)
        db.execute("BEGIN IMMEDIATE")
        assert len(db.execute("SELECT * FROM t").fetchall()) == 1


def test_an_unfinished_cursor_makes_no_later_read_stale(client, prefix, path):
    client.commit(hw.Commit().append(prefix, b"").append(prefix, b"").append(prefix, b""))
    with client.view(prefix, Rows(path)) as view:
        with view.read() as db:
            cursor = db.execute("SELECT seqno FROM t")
            assert cursor.fetchone() == (0,)
            with pytest.raises(sqlite3.OperationalError, match="readonly"):
                db.execute("DELETE FROM t")
        client.append(prefix, b"")
        assert count(view) == 4


@pytest.mark.parametrize("statement", [b"!COMMIT", b"!INSERT INTO missing VALUES (1)"])
def test_a_failed_batch_stores_nothing_and_fails_reads(client, prefix, path, statement):
    with client.view(prefix, Rows(path)) as view:
        client.commit(hw.Commit().append(prefix, b"").append(prefix, statement))
        for level in ("strong", "eventual"):
            with pytest.raises(hw.ViewError) as failure:
                count(view, consistency=level)
            assert isinstance(failure.value.__cause__, sqlite3.DatabaseError)
    with closing(sqlite3.connect(path)) as db:
        assert db.execute("SELECT * FROM t").fetchall() == []


def test_it_refuses_a_file_that_is_not_its_own(client, prefix, path, tmp_path):
    view = client.view(prefix, Rows(path))
    with closing(sqlite3.connect(tmp_path / "foreign")) as db:
        db.execute("CREATE TABLE precious (data)")
    (tmp_path / "text").write_text("precious" * 100)
    for name, cause in [(path.name, "another view"), ("foreign", "no view has created"), ("text", "not a database")]:
        with pytest.raises(hw.ViewError, match=cause):
            client.view(prefix, Rows(tmp_path / name))
        assert name == path.name or b"precious" in (tmp_path / name).read_bytes()
    del view
    wait_until(lambda: all(thread.name != "headwater-view" for thread in threading.enumerate()), "the view stops")
    with pytest.raises(hw.InvalidArgumentError, match="another prefix"):
        client.view(prefix + "narrower", Rows(path))
    with pytest.raises(TypeError, match="apply"):
        client.view(prefix, {})
    client.view(prefix, Rows(path)).close()


def test_only_a_state_that_skips_gaps_passes_one(client_without_feed_wal, path):
    client, state = client_without_feed_wal, Rows(path)
    client.view("s", state).close()
    client.commit(hw.Commit().append("s", b"").append("s", b"").truncate("s", 1))
    with pytest.raises(hw.GapError):
        client.view("s", state)
    state.skips_gaps = True
    with client.view("s", state) as view:
        assert count(view) == 1


def test_eventual_reads_outlast_an_outage(tmp_path, path):
    options = hw.ReplicaOptions(background=True, offline_reads=True)
    with Cluster(tmp_path, replicas=0) as cluster:
        writer = hw.Client.connect(cluster.nodes, timeout=30)
        writer.append("s", b"on")
        client = hw.Client.connect(cluster.nodes, timeout=2, replica=options)
        wait_until(lambda: client.replica_status().problem is None, "the replica is current")
        with client.view("s", Rows(path)) as view, cluster.outage():
            wait_until(lambda: client.replica_status().problem, "the replica has lost its RW")
            late = hw.Client.connect(cluster.nodes, timeout=30, replica=options)
            with pytest.raises(hw.UnavailableError):
                count(view)
            assert (count(view, consistency="eventual"), client.head("s", consistency="eventual").data) == (1, b"on")
        assert late.head("s").data == b"on"


def test_close_waits_for_a_read(client, prefix, path):
    view = client.view(prefix, Rows(path))
    with ThreadPoolExecutor() as pool:
        with view.read(), pytest.raises(TimeoutError):
            (closed := pool.submit(view.close)).result(0.2)
        closed.result()


def test_an_idle_reader_does_not_block_sqlites_checkpoints(client, prefix, path):
    with client.view(prefix, Rows(path)) as view, closing(sqlite3.connect(path, timeout=0)) as db:
        assert count(view) == 0
        client.append(prefix, b"")
        wait_until(lambda: db.execute("SELECT * FROM t").fetchall(), "the view has the entry")
        wait_until(lambda: db.execute("PRAGMA wal_checkpoint(TRUNCATE)").fetchall() == [(0, 0, 0)], "the WAL is empty")


def test_reads_fail_for_good_once_another_cluster_has_the_address(tmp_path, path):
    def fails(read):
        try:
            read()
        except (hw.HistoryChangedError, hw.UnavailableError) as error:
            return isinstance(error, hw.HistoryChangedError)
        return False

    with Cluster(tmp_path, replicas=0) as cluster:
        client = hw.Client.connect(cluster.nodes, timeout=2)
        client.append("s", b"undone")
        with client.session().view("s", Rows(path)) as view, client.session().head_map("s") as heads:
            with cluster.outage():
                (tmp_path / "node-0").rename(tmp_path / "original")
            reads = [lambda: count(view), lambda: count(view, consistency="eventual")]
            reads.append(lambda: heads.get("s", consistency="eventual"))
            wait_until(lambda: all(map(fails, reads)), "all reads fail")
            with cluster.outage():
                (tmp_path / "node-0").rename(tmp_path / "other")
                (tmp_path / "original").rename(tmp_path / "node-0")
            wait_until(lambda: not any(map(fails, reads)), "the first cluster serves them again")
            assert count(view) == 1


@pytest.mark.parametrize("guests", [1, 1200])
def test_a_build_outlasts_expiring_tombstones_or_says_why_not(tmp_path, path, guests):
    class Interrupted(Rows):
        skips_gaps = True
        builds = 0

        def reset(self):
            super().reset()
            self.builds += 1
            self.handled = 0

        def handle(self, db, change):
            if self.handled == 0:
                commit = hw.Commit()
                for name in [change.shard, *(f"s/guest-{number:01000}" for number in range(guests))]:
                    commit = commit.append(name, b"").delete(name)
                writer.commit(commit)
                wait_until(lambda: not writer.shards("s/guest-", deleted=True), "the tombstones have expired")
            super().handle(db, change)

    with Cluster(tmp_path, "--feed-wal", "off", "--retention-every", "20ms", replicas=0) as cluster:
        writer, reader = (hw.Client.connect(cluster.nodes, timeout=30) for _ in range(2))
        writer.set_retention("s/", tombstone_age=timedelta(milliseconds=1))
        # This is more than the node and the sockets buffer.
        for number in range(160):
            writer.append(f"s/{number}", bytes(256 << 10))
        if guests == 1:
            with reader.view("s/", state := Interrupted(path)) as view:
                assert (count(view), state.builds) == (159, 1)
        else:
            with pytest.raises(hw.ViewError, match="tombstone-age"):
                reader.view("s/", Interrupted(path))


def test_a_repetition_says_so(client, prefix):
    client.append(prefix + "deleted", b"")
    client.delete(prefix + "deleted")
    writes = [("append", prefix), ("put", prefix), ("begin", prefix + "new", 5), ("recreate", prefix + "deleted")]
    for method, *arguments in writes:
        first, again = (getattr(client.with_request_id(prefix + method), method)(*arguments, b"") for _ in range(2))
        assert (first, first.repeated, again.repeated) == (again, False, True)
