"""Events: one shard per aggregate, whose seqnos are the versions, and a copy of each in the notification shard.

A commit has no condition on the notification shard. The RW assigns its seqnos, so writers of different aggregates never
conflict, and share flushes.
"""

from collections.abc import Iterator, Sequence
from itertools import islice, pairwise
from typing import Any
from uuid import UUID

from eventsourcing.persistence import (
    AggregateRecorder,
    ApplicationRecorder,
    DataError,
    IntegrityError,
    Notification,
    ProcessRecorder,
    StoredEvent,
    Subscription,
    Tracking,
)

from headwater import Commit

from ._datastore import HeadwaterDatastore, HeadwaterRecorder
from ._errors import DuplicateError, translated
from ._format import SEQNO_MAX, decode, encode_event, to_event, to_notification
from ._ranges import backward, forward
from ._subscription import HeadwaterSubscription
from ._tracking import HeadwaterTrackingRecorder, plan_tracking
from ._write import Write, by_shard, reject_unused


class HeadwaterAggregateRecorder(HeadwaterRecorder, AggregateRecorder):
    """Records consecutive versions. An aggregate can start at any version."""

    @translated
    def insert_events(self, stored_events: Sequence[StoredEvent], **kwargs: Any) -> Sequence[int] | None:
        reject_unused(kwargs)
        if stored_events:
            _EventWrite(self.datastore, stored_events).run()
        return None

    @translated
    def select_events(
        self,
        originator_id: UUID | str,
        *,
        gt: int | None = None,
        lte: int | None = None,
        desc: bool = False,
        limit: int | None = None,
    ) -> Sequence[StoredEvent]:
        store, shard = self.datastore, f"{self.datastore.prefix}events/{originator_id}"
        first, last = 0 if gt is None else max(gt + 1, 0), SEQNO_MAX if lte is None else lte
        found = backward(store, shard, first, last) if desc else forward(store, shard, first, last, limit)
        return [to_event(fields) for fields in islice(found, limit)]


class HeadwaterApplicationRecorder(HeadwaterAggregateRecorder, ApplicationRecorder):
    """Also numbers all events, from 1 and without gaps, in commit order."""

    @property
    def _log(self) -> str:
        return f"{self.datastore.prefix}notifications"

    def insert_events(self, stored_events: Sequence[StoredEvent], **kwargs: Any) -> Sequence[int]:
        reject_unused(kwargs)
        return self._insert(stored_events, None)

    @translated
    def _insert(self, events: Sequence[StoredEvent], tracking: Tracking | None) -> list[int]:
        if not events:
            return []
        last_id = _EventWrite(self.datastore, events, self._log, tracking).run() + 1
        return list(range(last_id - len(events) + 1, last_id + 1))

    @translated
    def select_notifications(
        self,
        start: int | None,
        limit: int,
        stop: int | None = None,
        topics: Sequence[str] = (),
        *,
        inclusive_of_start: bool = True,
    ) -> Sequence[Notification]:
        first = 0 if start is None else max(start - 1 if inclusive_of_start else start, 0)
        end = SEQNO_MAX if stop is None else stop
        return list(islice(self._notifications(first, end, limit, topics), limit))

    def _notifications(self, first: int, end: int, needed: int, topics: Sequence[str]) -> Iterator[Notification]:
        found = forward(self.datastore, self._log, first, end - 1, needed, is_log=True)
        for seqno, fields in enumerate(found, first):
            if not topics or fields["topic"] in topics:
                yield to_notification(fields, seqno)

    @translated
    def max_notification_id(self) -> int | None:
        [shard] = self.datastore.client.bounds([self._log])
        return None if shard is None else shard.head + 1

    @translated
    def subscribe(self, gt: int | None = None, topics: Sequence[str] = ()) -> Subscription[ApplicationRecorder]:
        return HeadwaterSubscription(self, self.datastore, self._log, gt, topics)


class HeadwaterProcessRecorder(HeadwaterTrackingRecorder, HeadwaterApplicationRecorder, ProcessRecorder):
    """Records events atomically with a tracking position."""

    def insert_events(
        self, stored_events: Sequence[StoredEvent], *, tracking: Tracking | None = None, **kwargs: Any
    ) -> Sequence[int]:
        reject_unused(kwargs)
        if tracking is not None and not stored_events:
            self.insert_tracking(tracking)
        return self._insert(stored_events, tracking)


class _EventWrite(Write):
    def __init__(
        self,
        datastore: HeadwaterDatastore,
        events: Sequence[StoredEvent],
        log: str | None = None,
        tracking: Tracking | None = None,
    ) -> None:
        super().__init__(datastore)
        self.log = log
        self.tracking = tracking
        prefix = f"{datastore.prefix}events/"
        self.first_versions: dict[str, int] = {}
        for shard, versions in by_shard(prefix, events).items():
            self.first_versions[shard] = min(versions)
            for previous, version in pairwise(versions):
                _check_follows(shard, previous, version)
        self.events = [(f"{prefix}{event.originator_id}", event) for event in events]

    def plan(self, first_attempt: bool) -> Commit:
        commit = Commit() if self.tracking is None else plan_tracking(self, self.tracking)
        # Most aggregates start at 1, so the first attempt guesses which are new and saves a read.
        new = {shard for shard, first in self.first_versions.items() if first <= 1} if first_attempt else self._new()
        for shard, first in self.first_versions.items():
            commit.if_head(shard, None if shard in new else first - 1)
        entries = []
        for shard, event in self.events:
            if shard in new:
                new.remove(shard)
                data = encode_event(self.id, event, first=True)
                commit.begin(shard, self.first_versions[shard], data)
            else:
                data = encode_event(self.id, event)
                commit.append(shard, data)
            entries.append(data)
        if self.log is not None:
            for data in entries:
                commit.append(self.log, data)
        return commit

    def _new(self) -> set[str]:
        """The shards that do not exist. Checks that the events follow the heads of the others."""
        new = set(self.first_versions)
        for shard in self.datastore.client.bounds(list(self.first_versions)):
            if shard is not None and not shard.deleted:
                version = self.first_versions[shard.name]
                if version <= shard.head:
                    raise DuplicateError(f"cannot write version {version}: {shard.name!r} is at version {shard.head}")
                _check_follows(shard.name, shard.head, version)
                new.remove(shard.name)
        return new

    def find(self) -> int | None:
        shard, version = next(iter(self.first_versions.items()))
        page = self.datastore.client.scan(shard, version, 1)
        if not page and not any(found and found.deleted for found in self.datastore.client.bounds([shard])):
            return None
        if not page or page[0].seqno != version:
            raise DataError(f"{shard!r} no longer has version {version}")
        if decode(shard, page[0])["write"] != self.id:
            return None
        if self.log is None:
            return version
        for entry in self.datastore.descending(self.log):
            if decode(self.log, entry)["write"] == self.id:
                return entry.seqno
        raise DataError(f"{self.log!r} no longer has the write's notifications")


def _check_follows(shard: str, previous: int, version: int) -> None:
    if version != previous + 1:
        raise IntegrityError(f"version {version} of {shard!r} cannot follow {previous}: versions must be consecutive")
