"""Makes `inspect`, `asyncio` and `unittest.mock` recognize the extension's methods that return coroutines."""

import inspect
import sys
from collections.abc import Callable
from functools import wraps
from types import ClassMethodDescriptorType, MethodDescriptorType

from ._native import AsyncClient, AsyncStream, BaseClient, BaseStream

# These return their result directly, as do the methods named `with_*`.
_PLAIN = {"feed", "observe", "replica_status", "session", "watch", "watch_prefix"}


def _marked(method: Callable[..., object]) -> Callable[..., object]:
    # With `async def`, the method would read its arguments only at the first `await`, when they may have changed.
    def wrapper(*args: object, **kwargs: object) -> object:
        return method(*args, **kwargs)

    if sys.version_info >= (3, 12):
        inspect.markcoroutinefunction(wrapper)
    else:
        # In 3.11, an instruction creates a function's coroutine, so this flag affects only introspection.
        wrapper.__code__ = wrapper.__code__.replace(co_flags=wrapper.__code__.co_flags | inspect.CO_COROUTINE)
    return wraps(method)(wrapper)


def mark_methods() -> None:
    for owner, members in ((AsyncClient, vars(BaseClient)), (AsyncStream, {"next": vars(BaseStream)["next"]})):
        for name, member in members.items():
            if isinstance(member, ClassMethodDescriptorType):
                setattr(owner, name, classmethod(_marked(member)))
            elif (
                isinstance(member, MethodDescriptorType) and name not in _PLAIN and not name.startswith(("with_", "_"))
            ):
                setattr(owner, name, _marked(member))
