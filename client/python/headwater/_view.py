"""Views: consistent reads of state that the application derives from the feed."""

import inspect
import os
import threading
import weakref
from contextlib import ExitStack, suppress
from typing import Any, Generic, Protocol, Self, TypeVar

from ._errors import ClosedError, InvalidArgumentError, UnavailableError, ViewError
from ._native import AsyncClient, Client, Guard, RawView
from ._snapshots import Reader, Snapshots
from ._sqlite import SQLiteState
from ._types import Batch

T = TypeVar("T")


class ViewState(Protocol):
    """What a view keeps current. `apply` and `reset` run on the view's own thread, and never during a read.
    Only a `SQLiteState` changes meanwhile, because its reads have snapshots.

    Set `skips_gaps = True` if it depends only on entries that still exist, because it handles truncates and deletions.
    Otherwise, the view fails with `GapError` if an entry is removed before it arrives.
    """

    def apply(self, batch: Batch, /) -> None:
        """Applies a batch, which may be empty. Durable state must store its position atomically with its effects."""

    def position(self) -> str | None:
        """The stored position, after which the view starts. With None, it resets the state and builds it again."""

    def reset(self) -> None:
        """Discards the state and its position."""


class _Applier(threading.Thread):
    """The view's thread. It has no reference to the view, which therefore stops when it becomes unreachable."""

    def __init__(self, raw: RawView, state: ViewState, resources: ExitStack) -> None:
        super().__init__(name="headwater-view", daemon=True)
        self.raw, self.state, self.resources = raw, state, resources
        self.error: BaseException | None = None
        self.owner = os.getpid()
        self.timeout = raw.timeout()

    def run(self) -> None:
        with self.resources, suppress(ClosedError):
            try:
                while True:
                    self.raw.finish_update(self._update(self.raw.next_update()))
            finally:
                # The next view must not change the state during a read of this one.
                self.raw.drain()
                if isinstance(self.state, SQLiteState):
                    self.state._view_snapshots.wait_until_idle(self.timeout)
        if os.getpid() != self.owner:
            # Under gevent it survives a fork, but `threading` has forgotten it, and would fail at its end.
            threading.Event().wait()

    def wait(self) -> None:
        if os.getpid() == self.owner:
            self.join()

    def _update(self, batch: Batch | None) -> str | None:
        try:
            if batch is None:
                self.state.reset()
            else:
                self.state.apply(batch)
        except BaseException as error:
            self.error = error
            return ascii(error)
        return None


class _BaseView:
    def __init__(self, raw: RawView, state: ViewState, resources: ExitStack) -> None:
        self._raw = raw
        self._state = state
        self._snapshots = state._view_snapshots if isinstance(state, SQLiteState) else None
        self._applier = _Applier(raw, state, resources.pop_all())
        self._applier.start()
        weakref.finalize(self, raw.close).atexit = False

    def _explain(self, error: BaseException) -> None:
        if isinstance(error, ViewError):
            error.__cause__ = self._applier.error


def _all_busy(snapshots: Snapshots) -> UnavailableError:
    return UnavailableError(
        f"the view's {snapshots.limit} connections stayed in use; end reads sooner, or raise `max_readers`"
    )


class _BaseRead:
    __slots__ = ("_consistency", "_guard", "_reader", "_view")

    # The view sets these, because a call of `__init__` would slow down each read.
    _view: _BaseView
    _consistency: str
    _guard: Guard | None
    _reader: Reader | None

    @property
    def lsn(self) -> int:
        """The LSN that the read reflects. Pass it to `Commit.if_prefix_unchanged` to make a write depend on it."""
        if self._guard is None:
            raise InvalidArgumentError("a read has an LSN only once its `with` block has begun")
        return self._guard.lsn

    def _begin(self, guard: Guard) -> Any:
        """The state at the guard's LSN, or None if no connection is free. A snapshot needs no guard once it exists."""
        self._guard = guard
        if (snapshots := self._view._snapshots) is None:
            return self._view._state
        try:
            if (reader := self._reader) is None:
                try:
                    reader = self._reader = snapshots.idle.pop()
                except IndexError:
                    reader = self._reader = snapshots.grow()
                    if reader is None:
                        return None
            if reader.generation == snapshots.generation and (db := reader.db) is not None and db.in_transaction:
                return db
            return snapshots.begin(reader)
        finally:
            guard.release()

    def _release(self, _type: object = None, _error: object = None, _traceback: object = None) -> None:
        if (reader := self._reader) is not None and (snapshots := self._view._snapshots) is not None:
            self._reader = None
            snapshots.idle.append(reader)
            if reader.generation != snapshots.generation:
                snapshots.tidy(reader)
            if snapshots.waiters:
                snapshots.dispatch()
        elif self._guard is not None:
            self._guard.release()


class Read(_BaseRead, Generic[T]):
    """One read of a view. Its `with` block gets the state, which does not change until the block ends."""

    __slots__ = ()

    def __enter__(self) -> T:
        view = self._view
        try:
            state: T = self._begin(view._raw.read(self._consistency))
            if state is None and view._snapshots is not None:
                try:
                    self._reader = view._snapshots.wait(view._applier.timeout)
                except TimeoutError:
                    raise _all_busy(view._snapshots) from None
                state = self._begin(view._raw.read(self._consistency))
        except BaseException as error:
            self._release()
            view._explain(error)
            raise
        return state

    __exit__ = _BaseRead._release


class AsyncRead(_BaseRead, Generic[T]):
    """Like `Read`, for `async with`."""

    __slots__ = ()

    async def __aenter__(self) -> T:
        view = self._view
        try:
            state: T = self._begin(await view._raw.read(self._consistency))
            if state is None and view._snapshots is not None:
                try:
                    self._reader = await view._snapshots.wait_async(view._applier.timeout)
                except TimeoutError:
                    raise _all_busy(view._snapshots) from None
                state = self._begin(await view._raw.read(self._consistency))
        except BaseException as error:
            self._release()
            view._explain(error)
            raise
        return state

    async def __aexit__(self, *_: object) -> None:
        self._release()


class View(_BaseView, Generic[T]):
    """State that follows a prefix, from `Client.view`. Threads can share it."""

    def read(self, *, consistency: str = "strong") -> Read[T]:
        """A context manager that waits until the state meets the level. Only SQLite reads may be nested."""
        read: Read[T] = Read()
        read._view, read._consistency = self, consistency
        read._guard = read._reader = None
        return read

    def close(self) -> None:
        """Stops the view, and waits for its reads and its last batch. Another view can then use the state."""
        self._raw.close()
        self._applier.wait()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class AsyncView(_BaseView, Generic[T]):
    """Like `View`, from `await AsyncClient.view`."""

    def read(self, *, consistency: str = "strong") -> AsyncRead[T]:
        read: AsyncRead[T] = AsyncRead()
        read._view, read._consistency = self, consistency
        read._guard = read._reader = None
        return read

    async def close(self) -> None:
        self._raw.close()
        import asyncio  # A blocking program need not load it.

        await asyncio.to_thread(self._applier.wait)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()


def _prepare(state: ViewState, resources: ExitStack) -> tuple[str | None, bool]:
    for name in ("apply", "position", "reset", *(["handle"] if isinstance(state, SQLiteState) else [])):
        if not callable(method := getattr(state, name, None)) or inspect.iscoroutinefunction(method):
            raise TypeError(f"a view's state needs the method `{name}`, which must not be async")
    if isinstance(state, SQLiteState):
        state._open(resources)
    return state.position(), bool(getattr(state, "skips_gaps", False))


def open_view(self: Client, prefix: str, state: ViewState) -> View[Any]:
    """Keeps `state` current with the changes under a prefix, and returns once it has caught up with a node."""
    with ExitStack() as resources:
        view: View[Any] = View(self._view(prefix, *_prepare(state, resources)), state, resources)
    try:
        view._raw.opened()
    except BaseException as error:
        view.close()
        view._explain(error)
        raise
    return view


async def open_async_view(self: AsyncClient, prefix: str, state: ViewState) -> AsyncView[Any]:
    """Keeps `state` current with the changes under a prefix, and returns once it has caught up with a node."""
    with ExitStack() as resources:
        view: AsyncView[Any] = AsyncView(await self._view(prefix, *_prepare(state, resources)), state, resources)
    try:
        await view._raw.opened()
    except BaseException as error:
        await view.close()
        view._explain(error)
        raise
    return view
