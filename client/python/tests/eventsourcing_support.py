"""What the tests of the persistence module share. They need requirements-eventsourcing.txt."""

from eventsourcing.persistence import StoredEvent
from eventsourcing.tests.projection import EventCountersView
from eventsourcing.utils import Environment

from headwater.eventsourcing import HeadwaterFactory, HeadwaterTrackingRecorder


def settings(cluster, prefix, **overrides):
    return {
        "PERSISTENCE_MODULE": "headwater.eventsourcing",
        "HEADWATER_NODES": ",".join(cluster.nodes),
        "PERSISTENCE_PREFIX": prefix,
        "PERSISTENCE_TIMEOUT": "30",
    } | overrides


def shop(cluster, prefix="test/", **overrides):
    return HeadwaterFactory(Environment("Shop", settings(cluster, prefix, **overrides)))


def events(originator, *versions, topic="topic", state=b"state"):
    return [StoredEvent(originator, version, topic, state) for version in versions]


class Counters(HeadwaterTrackingRecorder, EventCountersView):
    def count(self, name):
        head = self.datastore.client.head(self.view_prefix + name)
        return int(head.data) if head else 0

    def increment(self, name, tracking):
        def update(commit):
            shard = self.view_prefix + name
            head = self.datastore.client.head(shard)
            commit.if_head(shard, head.seqno if head else None)
            commit.append(shard, b"%d" % (int(head.data) + 1 if head else 1))

        self.insert_tracking(tracking, update)

    def get_created_event_counter(self):
        return self.count("created")

    def get_subsequent_event_counter(self):
        return self.count("subsequent")

    def incr_created_event_counter(self, tracking):
        self.increment("created", tracking)

    def incr_subsequent_event_counter(self, tracking):
        self.increment("subsequent", tracking)
