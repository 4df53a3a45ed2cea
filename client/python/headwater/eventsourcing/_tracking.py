"""Tracking records: one shard per upstream application, whose head holds the position."""

from collections.abc import Callable

from eventsourcing.persistence import DataError, Tracking, TrackingRecorder

from headwater import Commit

from ._datastore import HeadwaterDatastore, HeadwaterRecorder
from ._errors import DuplicateError, translated
from ._format import decode, encode
from ._write import Write

# Earlier records settle the unknown outcome of a process that another one has overtaken.
RECORDS_KEPT = 1000


class HeadwaterTrackingRecorder(HeadwaterRecorder, TrackingRecorder):
    """The base class of materialized views, which keep their shards under `view_prefix`."""

    @property
    def view_prefix(self) -> str:
        return f"{self.datastore.prefix}view/"

    @translated
    def insert_tracking(self, tracking: Tracking, update: Callable[[Commit], object] | None = None) -> None:
        """Records the position, atomically with what `update` adds to the commit.

        `update` runs again for each attempt, such as after one of its conditions failed.
        """
        _TrackingWrite(self.datastore, tracking, update).run()

    @translated
    def max_tracking_id(self, application_name: str) -> int | None:
        shard = _shard(self.datastore, application_name)
        head = self.datastore.client.head(shard)
        return None if head is None else int(decode(shard, head)["notification_id"])


def plan_tracking(write: Write, tracking: Tracking) -> Commit:
    shard = _shard(write.datastore, tracking.application_name)
    head = write.datastore.client.head(shard)
    commit = Commit().if_head(shard, None if head is None else head.seqno)
    if head is not None:
        position = decode(shard, head)["notification_id"]
        if position >= tracking.notification_id:
            raise DuplicateError(f"cannot track notification {tracking.notification_id}: {shard!r} is at {position}")
        if head.seqno > RECORDS_KEPT and head.seqno % 100 == 0:
            commit.truncate(shard, head.seqno - RECORDS_KEPT)
    return commit.append(shard, encode(write.id, notification_id=tracking.notification_id))


def _shard(datastore: HeadwaterDatastore, application_name: str) -> str:
    return f"{datastore.prefix}tracking/{application_name}"


class _TrackingWrite(Write):
    # An error would end its `ProjectionRunner`.
    waits_for_cluster = True

    def __init__(
        self, datastore: HeadwaterDatastore, tracking: Tracking, update: Callable[[Commit], object] | None
    ) -> None:
        super().__init__(datastore)
        self.tracking = tracking
        self.update = update

    def plan(self, first_attempt: bool) -> Commit:
        commit = plan_tracking(self, self.tracking)
        if self.update is not None:
            self.update(commit)
        return commit

    def find(self) -> int | None:
        shard = _shard(self.datastore, self.tracking.application_name)
        for entry in self.datastore.descending(shard):
            fields = decode(shard, entry)
            if fields["notification_id"] <= self.tracking.notification_id or entry.seqno == 0:
                return entry.seqno if fields["write"] == self.id else None
        raise DataError(f"{shard!r} no longer has the record of notification {self.tracking.notification_id}")
