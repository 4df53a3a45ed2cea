"""Unknown outcomes, competing processes and switchovers."""

import itertools
import multiprocessing
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest
from eventsourcing.application import Application
from eventsourcing.domain import Aggregate
from eventsourcing.persistence import IntegrityError, OperationalError, Tracking
from eventsourcing.projection import Projection, ProjectionRunner
from eventsourcing_support import Counters, events, settings, shop
from local_cluster import Cluster, wait_until

from headwater import ConflictError, UnknownOutcomeError
from headwater.eventsourcing import HeadwaterDatastore, UnsettledWriteError


class Lossy:
    """A real client, except that `fault` decides what becomes of its first commit, which gets no response."""

    def __init__(self, client, fault, before_retry):
        self.client, self.fault, self.before_retry = client, fault, before_retry
        self.first = None

    def __getattr__(self, name):
        return getattr(self.client, name)

    def commit(self, commit):
        if self.first is None:
            self.first = commit
            self.fault(commit)
            raise UnknownOutcomeError("no response")
        self.before_retry(self.first)
        return self.client.commit(commit)


def drop(commit):
    pass


@pytest.fixture
def lossy(cluster, client, prefix):
    def build(fault, before_retry=drop):
        factory = shop(cluster, prefix)
        factory.datastore = HeadwaterDatastore(lambda: Lossy(client, fault, before_retry), f"{prefix}shop/", 30)
        return factory

    return build


# Each writes the n-th entry of the shard that is its key.
WRITES = {
    "events/a": lambda f, n: f.aggregate_recorder().insert_events(events("a", n)),
    "notifications": lambda f, n: f.application_recorder().insert_events(events("a", n)),
    "tracking/Stock": lambda f, n: f.process_recorder().insert_events(events("a", n), tracking=Tracking("Stock", n)),
    "snapshots/a": lambda f, n: f.aggregate_recorder("snapshots").insert_events(events("a", 10 * n)),
    "view/sold": lambda f, n: f.tracking_recorder(Counters).increment("sold", Tracking("Stock", n)),
}


@pytest.mark.parametrize("shard", WRITES)
def test_an_unknown_outcome_is_settled(cluster, client, prefix, lossy, shard):
    write, rival = WRITES[shard], shop(cluster, prefix)
    results = [
        write(lossy(client.commit), 1),
        write(lossy(drop), 2),
        write(lossy(drop, before_retry=client.commit), 3),
        write(lossy(lambda commit: (client.commit(commit), write(rival, 5))), 4),
    ]
    assert results == ([[1], [2], [3], [4]] if shard in ("notifications", "tracking/Stock") else [None] * 4)

    # The rival writes equal data, so only the write ID tells them apart.
    loser = lossy(lambda _: write(rival, 6))
    with pytest.raises(IntegrityError):
        write(loser, 6)
    with pytest.raises(ConflictError):
        client.commit(loser.datastore.client.first)
    assert len(client.scan(f"{prefix}shop/{shard}")) == 6


def test_settling_finds_the_notification_ids_below_later_ones(cluster, client, prefix, lossy):
    rival = shop(cluster, prefix).application_recorder()

    def bury(commit):
        rival.insert_events(events("before", 1))
        client.commit(commit)
        rival.insert_events(events("after", *range(1500)))

    assert lossy(bury).application_recorder().insert_events(events("a", 1, 2) + events("b", 1)) == [2, 3, 4]


def test_a_write_that_can_still_commit_is_no_conflict(cluster, prefix, lossy):
    shop(cluster, prefix).application_recorder().insert_events(events("a", 1))
    with pytest.raises(UnsettledWriteError, match="consecutive"):
        lossy(drop).application_recorder().insert_events(events("a", 3))


@pytest.mark.parametrize("shard", ["notifications", "tracking/Stock"])
def test_the_outcome_stays_unknown_if_the_aggregate_is_deleted(client, prefix, lossy, shard):
    with pytest.raises(UnsettledWriteError):
        WRITES[shard](lossy(lambda commit: (client.commit(commit), client.delete(f"{prefix}shop/events/a"))), 1)


def test_the_outcome_stays_unknown_if_the_tracking_record_has_expired(cluster, client, prefix, lossy, monkeypatch):
    monkeypatch.setattr("headwater.eventsourcing._tracking.RECORDS_KEPT", 10)
    rival = shop(cluster, prefix).tracking_recorder()

    def overtake(commit):
        client.commit(commit)
        for position in range(2, 103):
            rival.insert_tracking(Tracking("Stock", position))

    with pytest.raises(UnsettledWriteError, match="no longer has"):
        lossy(overtake).tracking_recorder().insert_tracking(Tracking("Stock", 1))


def test_a_condition_that_never_holds_times_out(cluster, prefix):
    view = shop(cluster, prefix, PERSISTENCE_SETTLE_TIMEOUT="0.1").tracking_recorder()
    with pytest.raises(OperationalError, match="view/sold"):
        view.insert_tracking(Tracking("Stock", 1), lambda commit: commit.if_head(f"{view.view_prefix}sold", 7))
    assert view.max_tracking_id("Stock") is None


def with_short_timeout(cluster, aggregate, settle_timeout):
    """A recorder with a timeout of 1 s. A patient client has opened its connections, and saved the first event."""
    factory = shop(cluster)
    factory.application_recorder().insert_events(events(aggregate, 1))
    client = factory.datastore.client.with_timeout(1)
    factory.datastore = HeadwaterDatastore(lambda: client, factory.datastore.prefix, settle_timeout)
    return factory.application_recorder()


def test_a_subscription_continues_after_an_outage(tmp_path):
    with Cluster(tmp_path, replicas=0) as cluster, with_short_timeout(cluster, "a", 2).subscribe() as subscription:
        assert next(subscription).id == 1
        with cluster.outage(), pytest.raises(OperationalError):
            next(subscription)
        shop(cluster).application_recorder().insert_events(events("a", 2))
        assert next(subscription).id == 2


@pytest.mark.parametrize("is_processing", [False, True])
def test_a_projection_runner_outlives_an_outage(tmp_path, is_processing):
    received, proceed = threading.Event(), threading.Event()

    class Counting(Projection):
        name = "counting"

        def process_event(self, domain_event, tracking):
            received.set()
            proceed.wait(60)
            self.view.increment("events", tracking)

    with Cluster(tmp_path, replicas=0) as cluster:
        app = Application(settings(cluster, "test/"))
        view = shop(cluster).datastore.client.watch("test/counting/view/events")
        env = settings(cluster, "test/", PERSISTENCE_TIMEOUT="3")
        with ProjectionRunner(application_class=Application, projection_class=Counting, view_class=Counters, env=env):
            if is_processing:
                app.save(Aggregate())
                assert received.wait(60)
            with cluster.outage():
                proceed.set()
                time.sleep(4)
            app.save(Aggregate())
            expected = [b"1", b"2"] if is_processing else [b"1"]
            assert [view.next(30).data for _ in expected] == expected


# In log format 4, a client may notice a frozen RW before it sends the write, so a frozen RO holds the write instead.
@pytest.mark.parametrize(("node", "flag"), [(0, "--commit=local"), (1, "--commit=flushed:1")], ids=["rw", "ro"])
def test_a_write_that_waits_for_a_frozen_node(tmp_path, node, flag):
    with Cluster(tmp_path, flag, replicas=1) as cluster:
        patient, hasty = with_short_timeout(cluster, "a", 30), with_short_timeout(cluster, "b", 0.1)
        with ThreadPoolExecutor() as pool, cluster.frozen(node):
            saved = pool.submit(patient.insert_events, events("a", 2))
            with pytest.raises(UnsettledWriteError) as raised:
                hasty.insert_events(events("b", 2))
        assert not isinstance(raised.value, IntegrityError | OperationalError)
        later = shop(cluster).application_recorder().select_notifications(3, 10)
        assert [n.id for n in later if n.originator_id == "a"] == saved.result()


def test_forked_processes_handle_each_notification_once(cluster, prefix):
    view = shop(cluster, prefix).tracking_recorder(Counters)

    def work(upstream):
        for position in range(1, 41):
            with suppress(IntegrityError):
                view.increment("sold", Tracking(upstream, position))

    workers = [multiprocessing.get_context("fork").Process(target=work, args=[name], daemon=True) for name in "AABB"]
    for worker in workers:
        worker.start()
    for worker in workers:
        worker.join()
    assert [worker.exitcode for worker in workers] == [0] * 4
    assert view.count("sold") == 80


def test_switchovers_under_load(own_cluster):
    acknowledged, stop = [], threading.Event()

    def write(writer):
        recorder, aggregate = shop(own_cluster).application_recorder(), f"shared-{writer % 3}"
        while not stop.is_set():
            last = recorder.select_events(aggregate, desc=True, limit=1)
            version = last[0].originator_version + 1 if last else 1
            with suppress(IntegrityError):
                [position] = recorder.insert_events(events(aggregate, version, state=b"%d" % writer))
                acknowledged.append((position, aggregate, version, b"%d" % writer))

    def progress():
        target = len(acknowledged) + 100
        wait_until(lambda: len(acknowledged) >= target or any(w.done() for w in writers), "the writers progress")

    recorder = shop(own_cluster).application_recorder()
    with ThreadPoolExecutor(7) as pool, recorder.subscribe() as subscription:
        followed = pool.submit(list, itertools.takewhile(lambda n: n.topic != "end", subscription))
        writers = [pool.submit(write, writer) for writer in range(6)]
        try:
            for _ in range(2):
                progress()
                own_cluster.switchover()
            progress()
        finally:
            stop.set()
        for writer in writers:
            writer.result()
        recorder.insert_events(events("end", 1, topic="end"))
        assert [(n.id, n.originator_id, n.originator_version, n.state) for n in followed.result()] == sorted(
            acknowledged
        )
    assert sum(len(recorder.select_events(f"shared-{n}")) for n in range(3)) == len(acknowledged)
