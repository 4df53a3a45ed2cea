"""The stored layout, selections, paging and limits."""

import itertools
import random
from contextlib import closing
from unittest.mock import Mock
from uuid import UUID

import pytest
from eventsourcing.persistence import DataError, IntegrityError, InterfaceError, ProgrammingError, Tracking
from eventsourcing_support import Counters, events, shop


@pytest.fixture
def factory(cluster, prefix):
    with closing(shop(cluster, prefix)) as factory:
        yield factory


@pytest.fixture
def recorder(factory):
    return factory.process_recorder()


def test_the_layout_is_stable(factory, recorder, client, prefix, monkeypatch):
    monkeypatch.setattr("secrets.token_hex", lambda size: "ab" * size)
    uuid = "00000000-0000-0000-0000-00000000002a"
    saved = events(UUID(uuid), 1, state=b"\xff\n") + events("é", 7, state=b"")
    recorder.insert_events(saved, tracking=Tracking("Stock", 21))
    factory.aggregate_recorder("snapshots").insert_events(events("é", 20, 10))
    factory.tracking_recorder(Counters).increment("sold", Tracking("Stock", 25))

    start = b'{"format":1,"write":"abababababababab",'
    first = start + b'"uuid":"%s","version":1,"topic":"topic","first":true}\n\xff\n' % uuid.encode()
    second = start + b'"id":"\\u00e9","version":7,"topic":"topic","first":true}\n'
    snapshot = start + b'"id":"\\u00e9","version":%d,"topic":"topic","highest":20}\nstate'
    stored = {name.removeprefix(prefix): {e.seqno: e.data for e in client.scan(name)} for name in client.names(prefix)}
    assert stored == {
        f"shop/events/{uuid}": {1: first},
        "shop/events/é": {7: second},
        "shop/notifications": {0: first, 1: second},
        "shop/snapshots/é": {0: snapshot % 20, 1: snapshot % 10},
        "shop/tracking/Stock": {0: start + b'"notification_id":21}\n', 1: start + b'"notification_id":25}\n'},
        "shop/view/sold": {0: b"1"},
    }
    assert recorder.select_events(uuid) + recorder.select_events("é") == saved


@pytest.mark.parametrize(
    ("data", "cause"), [(b"\xff", "not written"), (b"1", "not written"), (b'{"format":2}', "upgrade")]
)
def test_other_formats_are_refused(recorder, client, prefix, data, cause):
    client.append(f"{prefix}shop/events/a", data)
    with pytest.raises(DataError, match=f"entry 0 of .*events/a.*{cause}"):
        recorder.select_events("a")


@pytest.mark.parametrize(
    ("purpose", "versions"), [("events", range(5, 35)), ("snapshots", random.Random(1).sample(range(60), 30))]
)
def test_selections_match_a_sorted_list(factory, purpose, versions):
    recorder = factory.aggregate_recorder(purpose)
    for version in versions:
        recorder.insert_events(events("a", version))
    for version in versions:
        with pytest.raises(IntegrityError):
            recorder.insert_events(events("b", 1) + events("a", version))
    assert recorder.select_events("b") == []
    bounds = [None, -2, 3, 7, 31, 99]
    for gt, lte, desc, limit in itertools.product(bounds, bounds, [False, True], [None, 0, 1, 7]):
        within = [v for v in sorted(versions, reverse=desc) if (gt is None or v > gt) and (lte is None or v <= lte)]
        assert recorder.select_events("a", gt=gt, lte=lte, desc=desc, limit=limit) == events("a", *within[:limit])


def test_notifications_keep_the_order_of_a_save(recorder):
    recorder.insert_events(events("a", 0))
    assert recorder.insert_events(events("a", 1) + events("b", 5) + events("a", 2)) == [2, 3, 4]
    assert [n.originator_version for n in recorder.select_notifications(2, 10)] == [1, 5, 2]


@pytest.mark.parametrize(("count", "per_save", "size"), [(5000, 5000, 1), (10, 2, 1 << 20)])
def test_reads_span_responses(recorder, count, per_save, size):
    saved = events("a", *range(1, count + 1), state=bytes(size)) + events("a", count + 1, topic="rare")
    for start in range(0, len(saved), per_save):
        recorder.insert_events(saved[start : start + per_save])
    ids = list(range(1, count + 2))
    assert recorder.select_events("a") == saved
    assert recorder.select_events("a", desc=True) == saved[::-1]
    assert [n.id for n in recorder.select_notifications(None, 10**12)] == ids
    assert [n.id for n in recorder.select_notifications(None, 1, topics=["rare"])] == ids[-1:]
    with recorder.subscribe() as subscription:
        assert [n.id for n in itertools.islice(subscription, len(ids))] == ids


@pytest.mark.parametrize(
    ("refused", "error", "cause"),
    [
        (events("a", *range(2, 5003)), DataError, "10000 operations"),
        (events("a", 2, state=bytes(8 << 20)), DataError, "entry_bytes_max"),
        (events("a" * 1024, 1), DataError, "1,?024"),
        (events("b", -1), DataError, "not between"),
        (events("a", 3), IntegrityError, "consecutive"),
        (events("a", 2, 4), IntegrityError, "consecutive"),
    ],
)
def test_a_refused_save_writes_nothing(recorder, refused, error, cause):
    recorder.insert_events(events("a", 1))
    with pytest.raises(error, match=cause):
        recorder.insert_events(refused, tracking=Tracking("Stock", 1))
    assert recorder.insert_events(events("a", 2), tracking=Tracking("Stock", 1)) == [2]


def test_arguments_are_not_dropped(factory):
    with pytest.raises(ProgrammingError, match="tracking"):
        factory.application_recorder().insert_events(events("a", 1), tracking=Tracking("Stock", 1))


def test_removed_data_is_reported(recorder, client, prefix):
    recorder.insert_events(events("a", 1, 2, 3))
    client.truncate(f"{prefix}shop/notifications", 2)
    with pytest.raises(DataError, match="notifications 1 to 2 were truncated"):
        recorder.select_notifications(None, 10, stop=1)
    with recorder.subscribe() as subscription, pytest.raises(DataError):
        next(subscription)
    assert [n.id for n in recorder.select_notifications(3, 10)] == [3]
    client.delete(f"{prefix}shop/events/a")
    assert recorder.select_events("a") == recorder.select_events("a", desc=True) == []
    with pytest.raises(DataError, match="deleted"):
        recorder.insert_events(events("a", 4))


@pytest.mark.parametrize("desc", [False, True])
def test_removed_events_are_reported(recorder, client, prefix, desc):
    recorder.insert_events(events("a", 1, 2, 3, 4, 5))
    client.truncate(f"{prefix}shop/events/a", 4)
    for gt, lte in itertools.product([None, 1, 2], [None, 3, 4]):
        with pytest.raises(DataError, match="below 4 were truncated"):
            recorder.select_events("a", gt=gt, lte=lte, desc=desc)
    assert len(recorder.select_events("a", gt=3, desc=desc)) == 2
    client.delete(f"{prefix}shop/events/a")
    with pytest.raises(DataError, match="deleted"):
        recorder.select_events("a", gt=2, desc=desc)


def test_deleted_notifications_are_reported(recorder, client, prefix):
    recorder.insert_events(events("a", 1, 2))
    client.delete(f"{prefix}shop/notifications")
    for start in (None, 2, 3):
        with pytest.raises(DataError, match="deleted"):
            recorder.select_notifications(start, 10)


def test_common_reads_take_one_request(recorder):
    recorder.insert_events(events("a", 1, 2))
    spy = recorder.datastore._client = Mock(wraps=recorder.datastore.client)
    reads = [recorder.select_events("a", gt=gt) for gt in (None, 1, 2)]
    reads += [recorder.select_events(name, desc=desc, limit=1) for name in "ab" for desc in (False, True)]
    reads += [recorder.select_notifications(start, 1) for start in (1, 2, 3)]
    assert len(spy.method_calls) == len(reads)


def test_a_subscription_stays_at_an_entry_that_it_cannot_decode(recorder, client, prefix):
    client.append(f"{prefix}shop/notifications", b'{"format":2}')
    recorder.insert_events(events("a", 1))
    with recorder.subscribe() as subscription:
        for _ in range(2):
            with pytest.raises(DataError, match="format 2"):
                next(subscription)
    assert list(subscription) == []


def test_a_subscription_can_start_beyond_the_head_and_ends_at_close(factory, recorder):
    with recorder.subscribe(gt=2) as subscription:
        recorder.insert_events(events("a", 1, 2, 3))
        assert next(subscription).id == 3
        factory.close()
        assert list(subscription) == []
    with pytest.raises(InterfaceError, match="closed"):
        recorder.max_notification_id()
