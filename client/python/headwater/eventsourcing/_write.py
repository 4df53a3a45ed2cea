"""Commits a write at most once, and settles unknown outcomes.

Every attempt is conditional on its versions and its tracking position being free, so at most one commits, however many
are in flight. Once one of those is taken, the random ID in each entry shows which write took it.
"""

import secrets
import time
from abc import ABC, abstractmethod
from collections.abc import Mapping, Sequence

from eventsourcing.persistence import DataError, IntegrityError, ProgrammingError, StoredEvent

from headwater import Commit, ConflictError, UnavailableError, UnknownOutcomeError

from ._datastore import HeadwaterDatastore
from ._errors import DuplicateError, UnsettledWriteError
from ._format import SEQNO_MAX


class Write(ABC):
    # Whether it is also retried during an outage if it certainly had no effect.
    waits_for_cluster = False

    def __init__(self, datastore: HeadwaterDatastore) -> None:
        self.datastore = datastore
        self.id = secrets.token_hex(8)

    @abstractmethod
    def plan(self, first_attempt: bool) -> Commit:
        """The next attempt. Raises `DuplicateError` if no attempt can commit any more."""

    @abstractmethod
    def find(self) -> int | None:
        """The result of `run` if an attempt committed. Raises an error if the evidence was removed."""

    def run(self) -> int:
        """Commits. If the write has notifications, they come last, and the result is the seqno of the last one."""
        deadline: float | None = None
        unknown = False
        pause = 0.0
        while True:
            try:
                return self._attempt(deadline is None, unknown)
            except DuplicateError:
                raise
            except Exception as error:
                unknown = unknown or isinstance(error, UnknownOutcomeError)
                deadline = deadline or time.monotonic() + self.datastore.settle_timeout
                if isinstance(error, ConflictError):
                    retry = not error.deleted
                else:
                    is_transient = isinstance(error, UnknownOutcomeError | UnavailableError)
                    retry = is_transient and (unknown or self.waits_for_cluster)
                if not retry or (pause and time.monotonic() > deadline):
                    if unknown:
                        raise UnsettledWriteError(
                            f"write {self.id} may have committed, or still may: {error}"
                        ) from error
                    if isinstance(error, ConflictError) and error.deleted:
                        raise DataError(f"cannot write to {error.shard!r}: the shard is deleted") from error
                    raise
            time.sleep(pause)
            pause = min(2 * pause + 0.001, 0.1)

    def _attempt(self, first: bool, unknown: bool) -> int:
        try:
            commit = self.plan(first)
        except DuplicateError:
            if unknown and (result := self.find()) is not None:
                return result
            raise
        return self.datastore.client.commit(commit).effects[-1]


def by_shard(prefix: str, events: Sequence[StoredEvent]) -> dict[str, dict[int, StoredEvent]]:
    """The events by shard and version, in their order."""
    shards: dict[str, dict[int, StoredEvent]] = {}
    for event in events:
        shard, version = f"{prefix}{event.originator_id}", event.originator_version
        versions = shards.setdefault(shard, {})
        if not 0 <= version <= SEQNO_MAX:
            raise DataError(f"version {version} of {shard!r} is not between 0 and {SEQNO_MAX}")
        if version in versions:
            raise IntegrityError(f"version {version} of {shard!r} occurs twice in one write")
        versions[version] = event
    return shards


def reject_unused(arguments: Mapping[str, object]) -> None:
    if unused := [name for name, value in arguments.items() if value is not None]:
        raise ProgrammingError(f"this recorder cannot store the arguments {unused}")
