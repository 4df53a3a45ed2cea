"""A bounded pool for threads and asyncio tasks."""

from __future__ import annotations

import threading
from collections import deque
from collections.abc import Callable
from typing import TYPE_CHECKING, Generic, TypeVar

if TYPE_CHECKING:
    from concurrent.futures import Future

T = TypeVar("T")


class Pool(Generic[T]):
    """Lends up to `limit` items. It creates one only while all others are lent, and serves waiters in order.

    Invariant: no item is idle while anyone waits.
    """

    def __init__(self, limit: int, create: Callable[[], T]) -> None:
        self.limit = limit
        self.lock = threading.Lock()
        self.idle: list[T] = []
        """The most recently returned item is last. Hold `lock` to use them."""
        self._create = create
        self._count = 0
        self._waiters: deque[Future[T]] = deque()
        self._all_returned: threading.Event | None = None

    def take(self) -> T | None:
        """An item, unless all are lent."""
        with self.lock:
            if self.idle:
                return self.idle.pop()
            if self._count < self.limit:
                self._count += 1
                return self._create()
        return None

    def give(self, item: T) -> None:
        """Takes an item back. Hold `lock`."""
        while self._waiters:
            if (waiter := self._waiters.popleft()).set_running_or_notify_cancel():
                waiter.set_result(item)
                return
        self.idle.append(item)
        if self._all_returned is not None and len(self.idle) == self._count:
            self._all_returned.set()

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
        """Waits until no item is lent, for at most `timeout` seconds. Only one thread may call it."""
        returned = threading.Event()
        with self.lock:
            if len(self.idle) == self._count:
                return
            self._all_returned = returned
        returned.wait(min(timeout, threading.TIMEOUT_MAX))
        self._all_returned = None

    def _enqueue(self) -> Future[T]:
        from concurrent.futures import Future  # Few programs need it, and it is slow to load.

        waiter: Future[T] = Future()
        with self.lock:
            self._waiters.append(waiter)
            if self.idle:
                self.give(self.idle.pop())
        return waiter

    def _abandon(self, waiter: Future[T]) -> None:
        with self.lock:
            if not waiter.cancel():
                self.give(waiter.result())
            elif waiter in self._waiters:
                self._waiters.remove(waiter)
