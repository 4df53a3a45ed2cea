"""Snapshots: one shard per aggregate, in the order of writing.

Versions have gaps, and concurrent processes write them out of order. Each entry holds the highest version so far, which
tells a backward scan where to stop.
"""

from bisect import insort
from collections.abc import Iterator, Sequence
from itertools import islice
from operator import itemgetter
from typing import Any
from uuid import UUID

from eventsourcing.persistence import AggregateRecorder, StoredEvent

from headwater import Commit

from ._datastore import HeadwaterDatastore, HeadwaterRecorder
from ._errors import DuplicateError, translated
from ._format import decode, encode_event, to_event
from ._write import Write, by_shard, reject_unused


class HeadwaterSnapshotRecorder(HeadwaterRecorder, AggregateRecorder):
    """Records unique versions in any order."""

    def __init__(self, datastore: HeadwaterDatastore, purpose: str = "snapshots") -> None:
        super().__init__(datastore)
        self._prefix = f"{datastore.prefix}{purpose}/"

    @translated
    def insert_events(self, stored_events: Sequence[StoredEvent], **kwargs: Any) -> None:
        reject_unused(kwargs)
        if stored_events:
            _SnapshotWrite(self.datastore, by_shard(self._prefix, stored_events)).run()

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
        found = _highest_first(self.datastore, f"{self._prefix}{originator_id}", 0 if gt is None else gt + 1)
        events = (to_event(fields) for fields in found if lte is None or fields["version"] <= lte)
        return list(islice(events if desc else reversed(list(events)), limit))


def _highest_first(datastore: HeadwaterDatastore, shard: str, lowest: int) -> Iterator[dict[str, Any]]:
    pending: list[dict[str, Any]] = []
    for entry in datastore.descending(shard):
        fields = decode(shard, entry)
        if fields["highest"] < lowest:
            break
        if fields["version"] >= lowest:
            insort(pending, fields, key=itemgetter("version"))
        while pending and pending[-1]["version"] >= fields["highest"]:
            yield pending.pop()
    yield from reversed(pending)


class _SnapshotWrite(Write):
    def __init__(self, datastore: HeadwaterDatastore, shards: dict[str, dict[int, StoredEvent]]) -> None:
        super().__init__(datastore)
        self.shards = shards
        self.taken_by: str | None = None

    def plan(self, first_attempt: bool) -> Commit:
        commit = Commit()
        for shard, versions in self.shards.items():
            head = self.datastore.client.head(shard)
            commit.if_head(shard, None if head is None else head.seqno)
            highest = -1 if head is None else decode(shard, head)["highest"]
            if highest >= min(versions):
                for fields in _highest_first(self.datastore, shard, min(versions)):
                    if fields["version"] in versions:
                        self.taken_by = fields["write"]
                        raise DuplicateError(f"{shard!r} already has version {fields['version']}")
            for version, event in versions.items():
                highest = max(highest, version)
                commit.append(shard, encode_event(self.id, event, highest=highest))
        return commit

    def find(self) -> int | None:
        return 0 if self.taken_by == self.id else None
