"""The exceptions. The extension sets their attributes."""


class HeadwaterError(Exception):
    """An operation failed. Unless this is an `UnknownOutcomeError`, it wrote nothing."""


class UnknownOutcomeError(HeadwaterError):
    """The write may have committed, or may still commit. Repeating it can duplicate it."""


class ConflictError(HeadwaterError):
    """A condition of a compare-and-set or a commit does not hold."""

    shard: str
    """The condition's shard or prefix."""
    head: int | None
    """The shard's head, or its last one if it is deleted. None for a prefix or an unwritten shard."""
    deleted: bool
    condition: int
    """The index of the first condition that does not hold."""


class UnavailableError(HeadwaterError):
    """The cluster could not serve the request in time. It is safe to retry."""


class AccessError(HeadwaterError):
    """Authentication or TLS verification failed, or the user lacks permission."""


class InvalidArgumentError(HeadwaterError, ValueError):
    """The request is invalid."""


class ShardNotFoundError(HeadwaterError):
    """The shard was never written."""


class ShardExistsError(HeadwaterError):
    """The shard cannot be created, because it exists."""

    head: int


class ShardDeletedError(HeadwaterError):
    """The shard is deleted. `put` and `recreate` reuse its name."""

    head: int
    """Its last head."""


class GapError(HeadwaterError):
    """Entries were removed before a feed or watch delivered them. `skip_gap` continues without them."""

    shards: dict[str, int]
    """The last removed seqno of up to 100 shards."""


class HistoryChangedError(HeadwaterError):
    """The cluster has lost changes that a feed, watch or view delivered. Rebuild what depends on them."""


class ViewError(HeadwaterError):
    """A view's state has failed or is unusable. If `apply` or `reset` raised an exception, that is the `__cause__`."""


class ClosedError(HeadwaterError):
    """The client or view is closed, or the stream, view or operation was inherited through a fork."""
