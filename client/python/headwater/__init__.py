"""The Headwater client. Start with `Client.connect` or `AsyncClient.connect`."""

# It must precede every import of the extension.
from . import _interpreter  # noqa: F401

# isort: split
from . import _coroutines, _head_map, _view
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
    ViewError,
)
from ._head_map import AsyncHeadMap, HeadMap
from ._native import HAS_VERBS, AsyncClient, AsyncStream, Client, Commit, Stream, __version__
from ._sqlite import SQLiteState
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
from ._view import AsyncRead, AsyncView, Read, View, ViewState

_coroutines.mark_methods()
# These run Python code, which the extension avoids.
for _class, _name, _method in [
    (Client, "view", _view.open_view),
    (Client, "head_map", _head_map.open_head_map),
    (AsyncClient, "view", _view.open_async_view),
    (AsyncClient, "head_map", _head_map.open_async_head_map),
]:
    setattr(_class, _name, _method)

__all__ = [
    "HAS_VERBS",
    "AccessError",
    "AsyncClient",
    "AsyncHeadMap",
    "AsyncRead",
    "AsyncStream",
    "AsyncView",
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
    "HeadMap",
    "HeadwaterError",
    "HistoryChangedError",
    "InvalidArgumentError",
    "Page",
    "Read",
    "Removed",
    "ReplicaOptions",
    "ReplicaStatus",
    "RetentionPolicy",
    "SQLiteState",
    "Shard",
    "ShardDeletedError",
    "ShardExistsError",
    "ShardNotFoundError",
    "Stream",
    "UnavailableError",
    "UnknownOutcomeError",
    "View",
    "ViewError",
    "ViewState",
    "Written",
    "__version__",
]
