"""Feeds and watches."""

import asyncio
from concurrent.futures import ThreadPoolExecutor, wait
from datetime import timedelta
from itertools import takewhile

import pytest

import headwater as hw


def changes(feed):
    return [(change.kind, change.seqno, change.data) for batch in feed for change in batch.changes]


def until_complete(watch):
    return [(change.kind, change.seqno) for change in takewhile(lambda item: isinstance(item, hw.Change), watch)]


def test_where_a_feed_starts(client, prefix):
    first = client.append(prefix, b"a")
    with client.feed(prefix, follow=False) as feed:
        assert changes(feed) == [("append", 0, b"a")]
    now = client.feed(prefix, since="now").next()
    client.append(prefix, b"b")
    for after in (feed.position, first.lsn, now.position):
        assert changes(client.feed(prefix, after=after, follow=False)) == [("append", 1, b"b")]
    time = client.scan(prefix, meta=True)[0].time
    assert len(changes(client.feed(prefix, since=time, follow=False))) == 2
    assert changes(client.feed(prefix, since=time + timedelta(hours=1), follow=False)) == []


def test_a_feed_has_recently_removed_entries(client, prefix):
    lsn = client.append(prefix, b"a").lsn
    client.commit(hw.Commit().append(prefix, b"b").delete(prefix))
    assert changes(client.feed(prefix, after=lsn, follow=False)) == [("append", 1, b"b"), ("delete", 1, b"")]


def test_a_gap_repeats_until_it_is_skipped(client_without_feed_wal, prefix):
    client = client_without_feed_wal
    lsn = client.append(prefix, b"a").lsn
    with client.watch_prefix(prefix) as earlier:
        assert until_complete(earlier) == [("append", 0)]
    client.with_commit("applied:2").commit(hw.Commit().append(prefix, b"b").append(prefix, b"c").truncate(prefix, 2))
    feed = client.feed(prefix, after=lsn, follow=False)
    watch, prefix_watch = client.watch(prefix, 1), client.watch_prefix(prefix, after=earlier.position)
    for stream in (feed, watch, prefix_watch):
        for _ in range(2):
            with pytest.raises(hw.GapError) as raised:
                list(stream)
            assert raised.value.shards == {prefix: 1}
        stream.skip_gap()
    assert changes(feed) == [("append", 2, b"c"), ("truncate", 1, b"")]
    assert next(watch).data == b"c"
    assert until_complete(prefix_watch) == [("append", 2)]
    client.delete(prefix)
    assert next(item for item in prefix_watch if isinstance(item, hw.Change)).kind == "delete"
    with pytest.raises(hw.ShardDeletedError):
        next(watch)


def test_another_cluster_refuses_a_position(client, own_cluster):
    position = client.feed(since="now").next().position
    with hw.Client.connect(own_cluster.nodes) as other, pytest.raises(hw.HistoryChangedError):
        next(other.feed(after=position))


def test_a_stream_survives_a_timeout(client, prefix):
    client.append(prefix, b"old")
    with client.watch_next(prefix) as watch:
        with pytest.raises(TimeoutError):
            watch.next(timeout=0.05)
        assert client.append(prefix, b"new").lsn == watch.next(timeout=30).lsn


def test_waiting_threads_release_the_gil_and_end_at_close(client, prefix):
    with ThreadPoolExecutor() as pool, client.watch(prefix) as watch:
        readers = [pool.submit(next, watch, None) for _ in range(3)]
        assert not wait(readers, timeout=0.3).done
        client.append(prefix, b"a")
        assert wait(readers, return_when="FIRST_COMPLETED").done.pop().result().data == b"a"
    assert [reader.result() for reader in readers].count(None) == 2


def test_cancelled_waits_lose_no_batch(cluster, client, prefix):
    async def main():
        async with await hw.AsyncClient.connect(cluster.nodes) as reader, reader.feed(prefix) as feed:
            while not (await anext(feed)).caught_up:
                pass
            for seqno in range(30):
                waiting = asyncio.create_task(anext(feed))
                await asyncio.sleep(0)
                # The batch arrives while this call blocks the event loop.
                client.with_commit("applied:2").append(prefix, b"")
                for _ in range(seqno % 5):
                    await asyncio.sleep(0)
                batch = await feed.next(timeout=30) if waiting.cancel() else waiting.result()
                assert [change.seqno for change in batch.changes] == [seqno]
        assert [batch async for batch in feed] == []

    asyncio.run(main())


@pytest.mark.parametrize("method", ["feed", "watch_prefix"])
def test_now_is_fixed_before_the_next_write(cluster, client, prefix, method):
    def seqnos(item):
        return [change.seqno for change in getattr(item, "changes", [item]) if isinstance(change, hw.Change)]

    async def main():
        reader = await hw.AsyncClient.connect(cluster.nodes, timeout=30)
        async with reader, getattr(reader, method)(prefix, since="now") as stream:
            position, written = stream.position, client.append(prefix, b"")
            assert (seqnos(await stream.next(30)), stream.position) == ([], position)
            while not (found := seqnos(await stream.next(30))):
                pass
            assert found == [written.seqno]

    stream = getattr(client, method)(prefix, since="now")
    position, written = stream.position, client.append(prefix, b"")
    assert (seqnos(stream.next(30)), stream.position) == ([], position)
    assert next(filter(None, map(seqnos, stream))) == [written.seqno]
    asyncio.run(main())
