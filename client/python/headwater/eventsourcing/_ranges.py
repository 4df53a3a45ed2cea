"""Reads ranges of events or notifications, and raises `DataError` if a part was removed."""

from collections.abc import Iterator
from typing import Any

from eventsourcing.persistence import DataError

from ._datastore import PAGE_ENTRIES, HeadwaterDatastore
from ._format import SEQNO_MAX, decode


def forward(
    store: HeadwaterDatastore, shard: str, first: int, last: int, needed: int | None, *, is_log: bool = False
) -> Iterator[dict[str, Any]]:
    if first > last:
        return
    # The entry before the range shows that the shard exists, and one beyond it reveals a truncate.
    start, expected, entry = max(first - 1, 0), first, None
    size = min(needed or PAGE_ENTRIES, last - first + 1) + first - start
    for entry in store.ascending(shard, start, SEQNO_MAX, size):
        if entry.seqno < first:
            continue
        fields = decode(shard, entry)
        if entry.seqno != expected:
            if is_log:
                raise DataError(f"notifications {expected + 1} to {entry.seqno} were truncated from {shard!r}")
            if "first" not in fields:
                raise _truncated(shard, entry.seqno)
        if entry.seqno <= last:
            yield fields
        if entry.seqno >= last:
            return
        expected = entry.seqno + 1
    # Read from its start, a deleted aggregate does not exist. A check would slow every lookup of an unused ID.
    if entry is None and (is_log or first > 0):
        [found] = store.client.bounds([shard])
        if found is not None and found.deleted:
            raise DataError(f"cannot read {shard!r}: the shard is deleted")


def backward(store: HeadwaterDatastore, shard: str, first: int, last: int) -> Iterator[dict[str, Any]]:
    lowest: int | None = None
    for entry in store.descending(shard, first, last):
        if lowest is not None and entry.seqno != lowest - 1:
            break
        lowest, fields = entry.seqno, decode(shard, entry)
        yield fields
        if lowest == first or "first" in fields:
            return
    if lowest is not None:
        raise _truncated(shard, lowest)
    if (first, last) != (0, SEQNO_MAX):
        # This raises if the range is empty because it was removed.
        next(forward(store, shard, first, last, 1), None)


def _truncated(shard: str, lowest: int) -> DataError:
    return DataError(f"the versions below {lowest} were truncated from {shard!r}")
