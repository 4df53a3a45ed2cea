"""Every data operation, through both APIs, with and without an embedded replica."""

import asyncio
import pickle
from datetime import UTC, datetime, timedelta

import pytest
from local_cluster import wait_until

import headwater as hw
from headwater import Commit, Entry


class Awaiting:
    """Awaits each method of an `AsyncClient`, which must return a coroutine."""

    def __init__(self, runner, client):
        self.runner, self.client = runner, client

    def __getattr__(self, name):
        return lambda *args, **options: self.runner.run(getattr(self.client, name)(*args, **options))


@pytest.fixture(scope="module", params=["blocking", "asyncio", "blocking-replica", "asyncio-replica"])
def api(request, cluster):
    options = {"timeout": 30, "replica": hw.ReplicaOptions() if "replica" in request.param else None}
    with asyncio.Runner() as runner:
        if "asyncio" in request.param:
            client = Awaiting(runner, runner.run(hw.AsyncClient.connect(cluster.nodes, **options)))
        else:
            client = hw.Client.connect(",".join(cluster.nodes), **options)
        yield client
        client.close()


def test_compare_and_set(api, prefix):
    assert api.head(prefix) is None
    assert api.compare_and_set(prefix, None, b"one").seqno == 0
    assert api.compare_and_set(prefix, 0, bytearray(b"two")).seqno == 1
    with pytest.raises(hw.ConflictError, match="its head is 1") as raised:
        api.compare_and_set(prefix, 0, b"late")
    error = pickle.loads(pickle.dumps(raised.value))
    assert (error.shard, error.head, error.deleted) == (prefix, 1, False)
    for consistency in ["strong", "eventual", "bounded:1s", "at-least:1"]:
        assert api.head(prefix, consistency=consistency) == Entry(1, b"two")


def test_scan_tail_and_truncate(api, prefix):
    api.begin(prefix, 5, b"")
    api.append(prefix, memoryview(b"a-b")[::2])
    last = api.append(prefix, b"\xff")
    entries = [Entry(5, b""), Entry(6, b"ab"), Entry(7, b"\xff")]
    whole, part, tail = api.scan(prefix), api.scan(prefix, 6, 1), api.tail(prefix, 2)
    assert (whole, whole.more, whole.lsn >= last.lsn) == (entries, False, True)
    assert (part, part.more, tail, tail.more) == (entries[1:2], True, entries[1:], True)
    assert pickle.loads(pickle.dumps(whole)).lsn == whole.lsn
    assert api.scan(prefix, limit=0) == []
    assert api.truncate(prefix, 7).count == 2
    assert api.scan(prefix) == entries[2:]
    with pytest.raises(hw.ShardExistsError) as raised:
        api.begin(prefix, 9, b"")
    assert raised.value.head == 7
    with pytest.raises(hw.ShardNotFoundError):
        api.truncate(prefix + "other", 0)


def test_lsns_and_times(api, prefix):
    before = datetime.now(UTC) - timedelta(seconds=1)
    lsn = api.commit(Commit().append(prefix, b"a").append(prefix, b"b")).lsn
    head = api.head(prefix, meta=True)
    assert (head.lsn, head.step) == (lsn, 1)
    assert before <= head.time <= datetime.now(UTC)
    assert api.scan(prefix, 1, meta=True) == api.tail(prefix, 1, meta=True) == [head]
    assert api.heads([prefix], meta=True)[0].entry == head


def test_deleted_names_are_reused(api, prefix):
    api.begin(prefix, 3, b"a")
    assert api.delete(prefix).count == 1
    with pytest.raises(hw.ShardDeletedError) as raised:
        api.append(prefix, b"b")
    assert raised.value.head == 3
    assert api.recreate(prefix, b"b").seqno == 4
    api.delete(prefix)
    assert [api.put(name, b"c").seqno for name in (prefix, prefix, prefix + "new")] == [5, 6, 0]


def test_listings(api, prefix):
    a, b, c, unwritten = (prefix + name for name in "abcd")
    lsn = api.commit(Commit().append(a, b"12").append(a, b"3").append(b, b"").append(c, b"").delete(c)).lsn
    assert api.names(prefix) == [a, b]
    assert api.names(prefix, after=a) == [b]
    first = api.shards(prefix, limit=1)
    assert first.more
    assert first == api.bounds([a]) == [hw.Shard(a, lo=0, head=1, lsn=lsn, data_bytes=3, deleted=False, entry=None)]
    assert [shard.deleted for shard in api.shards(prefix, deleted=True)] == [False, False, True]
    live, tombstone, missing = api.heads([a, c, unwritten])
    assert (live.entry, tombstone.deleted, tombstone.entry, missing) == (Entry(1, b"3"), True, None, None)


def test_commit_conditions(api, prefix):
    a, b = prefix + "a", prefix + "b"
    first = api.commit(Commit().if_head(a, None).begin(a, 4, b"").append(a, b"").truncate(a, 5))
    assert first.effects == [4, 5, 1]
    api.commit(Commit().if_version(a, first.lsn).if_prefix_unchanged(prefix, first.lsn).delete(a))
    for commit, expected in [
        (Commit().if_head(b, None).if_head(a, 5), (1, a, 5, True)),
        (Commit().if_version(a, first.lsn), (0, a, 5, True)),
        (Commit().if_prefix_unchanged(prefix, first.lsn), (0, prefix, None, False)),
    ]:
        with pytest.raises(hw.ConflictError) as raised:
            api.commit(commit.append(b, b""))
        assert (raised.value.condition, raised.value.shard, raised.value.head, raised.value.deleted) == expected
    assert api.head(b) is None
    assert api.commit(Commit().recreate(a, 9, b"")).effects == [9]


def test_a_producer_appends_once(api, prefix):
    results = [api.append_once(prefix, b"a", producer=prefix + "p", sequence=number) for number in (7, 7, 8)]
    assert [(result.seqno, result.repeated) for result in results] == [(0, False), (0, True), (1, False)]


def test_a_request_id_makes_a_write_safe_to_repeat(client, prefix):
    once = client.with_request_id(prefix)
    assert once.append(prefix, b"a") == once.append(prefix, b"a")
    with pytest.raises(hw.InvalidArgumentError, match="used for another write"):
        once.append(prefix, b"b")
    assert client.head(prefix).seqno == 0


def test_retention_policies(api, prefix):
    limits = {"max_entries": 1, "max_bytes": 1000, "max_age": timedelta(hours=1), "tombstone_age": timedelta(days=1)}
    assert [api.set_retention(prefix, **limits) for _ in range(2)] == [True, False]
    assert hw.RetentionPolicy(prefix, **limits) in api.retention()
    assert [api.remove_retention(prefix) for _ in range(2)] == [True, False]


def test_reads_continue_beyond_one_response(own_cluster):
    with hw.Client.connect(own_cluster.nodes, timeout=60) as client:
        large = [bytes([number]) * (5 << 20) for number in range(3)]
        for data in large:
            client.append("large", data)
        assert [entry.data for entry in client.scan("large")] == large
        assert len(client.scan("large", limit=2)) == 2
        names = [f"many/{number:05}" for number in range(10_002)]
        for half in (names[::2], names[1::2]):
            commit = Commit()
            for name in half:
                commit.append(name, b"")
            client.commit(commit)
        assert client.names("many/") == names
        limited = client.shards("many/", limit=10_001)
        assert ([shard.name for shard in limited], limited.more) == (names[:-1], True)


def test_sessions_and_commit_modes(client, prefix):
    lsn = client.with_commit("applied:2").append(prefix, b"a").lsn
    other = client.session()
    assert (client.position, other.position) == (lsn, 0)
    other.observe(lsn)
    assert other.position == lsn
    other.close()
    with pytest.raises(hw.ClosedError):
        other.head(prefix)
    with pytest.raises(hw.UnavailableError):
        client.with_timeout(0.1).head(prefix, consistency=f"at-least:{1 << 60}")
    with pytest.raises(hw.HeadwaterError, match="3"):
        client.with_commit("applied:3").with_timeout(1).append(prefix, b"b")


@pytest.mark.parametrize(("transport", "lease"), [("shm", "off"), ("tcp", "off"), ("tcp", "held")])
def test_a_replica_serves_its_prefixes(cluster, client, prefix, transport, lease):
    options = hw.ReplicaOptions(prefixes=[prefix], transport=transport, read_lease=lease == "held", name=prefix)
    with hw.Client.connect(cluster.nodes, replica=options, timeout=30) as replica:
        wait_until(lambda: replica.replica_status().read_lease == lease, f"the lease is {lease}")
        for _ in range(20):
            assert client.append(prefix, b"").seqno == replica.session().head(prefix).seqno
        status = replica.replica_status()
        assert (status.transport, status.local_reads > 0) == (transport, True)
        assert replica.head("elsewhere") is None
        assert replica.replica_status().remote_reads == status.remote_reads + 1
        assert prefix in cluster.cli("status", "--json")
    wait_until(lambda: prefix not in cluster.cli("status", "--json"), "the replica has detached")


@pytest.mark.parametrize(
    ("call", "error", "message"),
    [
        (lambda c: c.head(""), ValueError, "name"),
        (lambda c: c.head("a", consistency="weak"), ValueError, "expected strong"),
        (lambda c: c.heads("abc"), TypeError, "str"),
        (lambda c: c.append("a", "text"), TypeError, "bytes-like"),
        (lambda c: c.append("a", 3), TypeError, "bytes-like"),
        (lambda c: c.append("a", bytes(17 << 20)), ValueError, "entry_bytes_max"),
        (lambda c: c.scan("a", -1), ValueError, "not -1"),
        (lambda c: c.scan("a", 1 << 63), ValueError, "a seqno must be"),
        (lambda c: c.with_commit("all"), ValueError, "flushed"),
        (lambda c: c.with_timeout(float("nan")), ValueError, "timeout"),
        (lambda c: c.feed(after="x"), ValueError, "position"),
        (lambda c: c.feed(after=1, since="now"), ValueError, "not both"),
        (lambda c: c.feed(since=datetime(2020, 1, 1)), ValueError, "time zone"),
        (lambda c: c.watch_prefix("a", after=c.watch_prefix("b").position), ValueError, 'prefix "b"'),
        (lambda c: c.replica_status(), ValueError, "no embedded replica"),
        (lambda c: c.connect([]), ValueError, "at least one"),
        (lambda c: c.connect([], secret="s"), ValueError, "needs `user`"),
        (lambda c: c.connect([], tls_ca="missing.pem"), ValueError, "missing.pem"),
        (lambda c: c.connect([], replica=hw.ReplicaOptions(prefixes="a/")), TypeError, "prefixes"),
        (lambda c: c.connect([], replica=hw.ReplicaOptions(newest=0)), ValueError, "newest"),
        (lambda c: c.connect([], replica=hw.ReplicaOptions(busy_poll=-1)), ValueError, "busy_poll"),
        (lambda c: c.connect([], replica=hw.ReplicaOptions(busy_poll=2)), ValueError, "busy_poll"),
    ],
)
def test_bad_arguments_are_named(client, call, error, message):
    with pytest.raises(error, match=message):
        call(client)


def test_replica_needs_its_options(cluster):
    with pytest.raises(TypeError, match="ReplicaOptions or None, not bool"):
        hw.Client.connect(cluster.nodes, replica=True)
