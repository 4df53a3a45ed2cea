"""Results and options. The extension fills the slots of a result in order, without calling `__init__`."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from typing import Literal, TypeVar

T = TypeVar("T")


class _Timed:
    __slots__ = ()
    time_ms: int | None

    @property
    def time(self) -> datetime | None:
        """The commit time, in UTC."""
        return None if self.time_ms is None else datetime.fromtimestamp(self.time_ms / 1000, UTC)


@dataclass(slots=True)
class Entry(_Timed):
    """An entry. Watches and reads with `meta=True` set its LSN, its step within its commit, and its time."""

    seqno: int
    data: bytes
    lsn: int | None = None
    step: int | None = None
    time_ms: int | None = None


@dataclass(slots=True)
class Shard:
    """A shard that holds the seqnos from `lo` to `head`, or a tombstone if `deleted`."""

    name: str
    lo: int
    head: int
    lsn: int
    """The LSN of its last append, truncate or deletion."""
    data_bytes: int
    deleted: bool
    entry: Entry | None
    """The entry at `head`. Only `heads` returns it."""


class Page(list[T]):
    """The items of a read, the `lsn` that it reflects, and whether a limit left out `more`."""

    __slots__ = ("lsn", "more")
    lsn: int
    more: bool


@dataclass(slots=True)
class Written:
    """A committed entry. A read at `lsn` or later sees it."""

    seqno: int
    lsn: int
    repeated: bool = field(default=False, compare=False)
    """Whether an earlier attempt with its request id, or of `append_once`, wrote it. Comparisons ignore it."""


@dataclass(slots=True)
class Removed:
    """A truncate or deletion that removed `count` entries."""

    count: int
    lsn: int


@dataclass(slots=True)
class Committed:
    """An atomic commit."""

    lsn: int
    effects: list[int]
    """For each operation, the seqno that it wrote or the number of entries that it removed."""


@dataclass(slots=True)
class Change(_Timed):
    """A change in a feed or a prefix watch."""

    kind: Literal["append", "truncate", "delete"]
    shard: str
    seqno: int
    """The added entry, or the last removed one."""
    data: bytes
    lsn: int | None
    step: int | None
    time_ms: int | None


@dataclass(slots=True)
class Batch:
    """Whole commits of a feed, in order. It may be empty."""

    changes: list[Change]
    position: str
    """Store it atomically with the results, and resume with `feed(after=position)`."""
    caught_up: bool
    """Whether the feed has passed every change that preceded its start."""


@dataclass(slots=True)
class Complete:
    """A prefix watch has delivered exactly the changes up to `lsn`."""

    lsn: int


@dataclass(slots=True)
class RetentionPolicy:
    """The limits of each shard under a prefix."""

    prefix: str
    max_entries: int | None = None
    max_bytes: int | None = None
    max_age: timedelta | None = None
    tombstone_age: timedelta | None = None


@dataclass(slots=True, kw_only=True)
class ReplicaOptions:
    """What an embedded replica keeps, and how it replicates. By default, it keeps everything."""

    prefixes: Sequence[str] = ()
    newest: int | None = None
    """How many of each shard's newest entries to keep."""
    memory_bytes_max: int = 1 << 30
    transport: Literal["auto", "shm", "verbs", "tcp"] = "auto"
    read_lease: bool = False
    name: str | None = None
    """Its name in the cluster's status."""
    rdma: str = "auto"
    rdma_tos: int | None = None
    busy_poll: float = 0.0
    """How many seconds its thread polls for the next record before it sleeps, up to 1. That takes a core."""
    background: bool = False
    """Whether `connect` returns at once. Reads then go to the nodes until the replica has attached."""
    offline_reads: bool = False
    """Whether eventual reads use its last state while no node responds, even if the session has seen a later one."""


@dataclass(slots=True)
class ReplicaStatus:
    """An embedded replica's state and counters."""

    problem: str | None
    """Why reads go to a node. None while the replica is attached and current."""
    rw: str
    transport: str
    read_lease: str
    applied: int
    memory_bytes: int
    local_reads: int
    remote_reads: int
