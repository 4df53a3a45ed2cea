"""The client's exceptions as those of the library."""

from collections.abc import Callable
from functools import wraps
from typing import ParamSpec, TypeVar

from eventsourcing.persistence import DatabaseError, DataError, IntegrityError, InterfaceError, OperationalError

from headwater import (
    AccessError,
    ClosedError,
    GapError,
    HeadwaterError,
    HistoryChangedError,
    InvalidArgumentError,
    ShardDeletedError,
)

P = ParamSpec("P")
T = TypeVar("T")


class UnsettledWriteError(DatabaseError):
    """The write may have committed, or may still commit.

    It is neither an `IntegrityError` nor an `OperationalError`, because applications repeat commands after those.
    """


class DuplicateError(IntegrityError):
    """A version or tracking position is taken, so no attempt of this write can commit any more."""


def translated(function: Callable[P, T]) -> Callable[P, T]:
    @wraps(function)
    def wrapper(*args: P.args, **kwargs: P.kwargs) -> T:
        try:
            return function(*args, **kwargs)
        except (InvalidArgumentError, ShardDeletedError, GapError, HistoryChangedError) as error:
            raise DataError(str(error)) from error
        except (AccessError, ClosedError) as error:
            raise InterfaceError(str(error)) from error
        except HeadwaterError as error:
            raise OperationalError(str(error)) from error

    return wrapper
