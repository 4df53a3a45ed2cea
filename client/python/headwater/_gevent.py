"""Runs the blocking API's calls under gevent, so that a wait suspends only its greenlet."""

import os

from gevent import get_hub, getcurrent, monkey
from gevent.event import Event

from ._native import Call, Wakeups

# Each native thread has its own hub.
_thread = monkey.get_original("_thread", "_local")()


class _Dispatcher:
    """Wakes the greenlets of one hub. It keeps the hub running only while some of them wait."""

    def __init__(self) -> None:
        self.loop = get_hub().loop
        self.wakeups = Wakeups()
        self.waiters: dict[int, Event] = {}
        self.watcher = self.loop.io(self.wakeups.fileno(), 1)

    def _wake(self) -> None:
        for key in self.wakeups.take():
            if (waiter := self.waiters.get(key)) is not None:
                waiter.set()

    def wait(self, call: Call) -> object:
        key = id(call)
        try:
            while (result := call.poll(self.wakeups, key)) is None:
                if not self.waiters:
                    self.watcher.start(self._wake)
                waiter = self.waiters[key] = Event()
                waiter.wait()
        finally:
            self.waiters.pop(key, None)
            if not self.waiters:
                self.watcher.stop()
        return result[0]


def _leave_parent() -> None:
    """Greenlets survive a fork. Their calls fail in the child, which must not read the parent's pipe."""
    if (dispatcher := vars(_thread).pop("dispatcher", None)) is not None:
        dispatcher.watcher.stop()
        for waiter in dispatcher.waiters.values():
            waiter.set()


os.register_at_fork(after_in_child=_leave_parent)


def is_active() -> bool:
    """The hub's own greenlet, which runs callbacks and signal handlers, cannot be suspended."""
    return monkey.is_module_patched("socket") and getcurrent() is not get_hub()


def run(call: Call) -> object:
    dispatcher: _Dispatcher | None = getattr(_thread, "dispatcher", None)
    if dispatcher is None or dispatcher.loop is not get_hub().loop:
        dispatcher = _thread.dispatcher = _Dispatcher()
    try:
        return dispatcher.wait(call)
    except BaseException as cause:
        call.cancel(cause)
        raise
