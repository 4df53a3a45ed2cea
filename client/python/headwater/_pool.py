"""A bounded pool for threads and asyncio tasks."""

from __future__ import annotations

import threading
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from time import monotonic
from typing import TYPE_CHECKING, Generic, TypeVar

if TYPE_CHECKING:
    from concurrent.futures import Future

T = TypeVar("T")


class Pool(Generic[T]):
    """Lends up to `limit` items. It creates one only while all others are lent, and serves waiters in order.

    Whoever pops an item from `idle` owns it, so a hot path needs no lock: it pops an item, appends it when it is done,
    and then calls `dispatch` if there are `waiters`.
    """

    def __init__(self, limit: int, create: Callable[[], T]) -> None:
        self.limit = limit
        self.idle: list[T] = []
        self.waiters: deque[Future[T]] = deque()
        self._lock = threading.Lock()
        self._create = create
        self._count = 0

    def grow(self) -> T | None:
        """Lends a new item, unless the limit is reached."""
        with self._lock:
            if self._count == self.limit:
                return None
            self._count += 1
        return self._create()

    def dispatch(self) -> None:
        """Lends the idle items to the waiters."""
        with self._lock, suppress(IndexError):
            while self.waiters:
                item = self.idle.pop()
                if (waiter := self.waiters.popleft()).set_running_or_notify_cancel():
                    waiter.set_result(item)
                else:
                    self.idle.append(item)

    def wait(self, timeout: float) -> T:
        """Waits for an item, or raises `TimeoutError`."""
        waiter = self._enqueue()
        try:
            return waiter.result(min(timeout, threading.TIMEOUT_MAX))
        except BaseException:
            self._abandon(waiter)
            raise

    async def wait_async(self, timeout: float) -> T:
        """Like `wait`, without blocking the thread."""
        import asyncio  # A blocking program need not load it.

        waiter = self._enqueue()
        try:
            async with asyncio.timeout(timeout):
                return await asyncio.wrap_future(waiter)
        except BaseException:
            self._abandon(waiter)
            raise

    def wait_until_idle(self, timeout: float) -> None:
        """Waits until no item is lent, for at most `timeout` seconds."""
        deadline = monotonic() + timeout
        items: list[T] = []
        with suppress(TimeoutError):
            while len(items) + len(self.idle) < self._count:
                items.append(self.wait(deadline - monotonic()))
        self.idle.extend(items)
        self.dispatch()

    def _enqueue(self) -> Future[T]:
        from concurrent.futures import Future  # Few programs need it, and it is slow to load.

        waiter: Future[T] = Future()
        with self._lock:
            self.waiters.append(waiter)
        self.dispatch()
        return waiter

    def _abandon(self, waiter: Future[T]) -> None:
        with self._lock:
            if not waiter.cancel():
                self.idle.append(waiter.result())
            elif waiter in self.waiters:
                self.waiters.remove(waiter)
        self.dispatch()
