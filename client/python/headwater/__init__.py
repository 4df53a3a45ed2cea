"""The Headwater client. Start with `Client.connect` or `AsyncClient.connect`."""

from . import _coroutines
from ._errors import (
    AccessError,
    ClosedError,
    ConflictError,
    GapError,
    HeadwaterError,
    HistoryChangedError,
    InvalidArgumentError,
    ShardDeletedError,
    ShardExistsError,
    ShardNotFoundError,
    UnavailableError,
    UnknownOutcomeError,
)
from ._native import AsyncClient, AsyncStream, Client, Commit, Stream, __version__
from ._types import (
    Batch,
    Change,
    Committed,
    Complete,
    Entry,
    Page,
    Removed,
    ReplicaOptions,
    ReplicaStatus,
    RetentionPolicy,
    Shard,
    Written,
)

_coroutines.mark_methods()

__all__ = [
    "AccessError",
    "AsyncClient",
    "AsyncStream",
    "Batch",
    "Change",
    "Client",
    "ClosedError",
    "Commit",
    "Committed",
    "Complete",
    "ConflictError",
    "Entry",
    "GapError",
    "HeadwaterError",
    "HistoryChangedError",
    "InvalidArgumentError",
    "Page",
    "Removed",
    "ReplicaOptions",
    "ReplicaStatus",
    "RetentionPolicy",
    "Shard",
    "ShardDeletedError",
    "ShardExistsError",
    "ShardNotFoundError",
    "Stream",
    "UnavailableError",
    "UnknownOutcomeError",
    "Written",
    "__version__",
]
