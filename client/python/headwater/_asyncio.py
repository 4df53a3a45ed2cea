"""Runs the extension's calls as coroutines.

The awaiting task polls its call, so a result never waits in a future that cancellation could discard.
"""

import asyncio
from weakref import WeakValueDictionary

from ._native import Call, Wakeups

# A loop of local reads never waits, so it would starve other tasks and its own cancellation.
_CALLS_PER_YIELD = 128


class _Dispatcher:
    """Wakes the tasks of one event loop, whose reader keeps it alive."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.wakeups = Wakeups()
        self.waiters: dict[int, asyncio.Future[None]] = {}
        self.calls_without_wait = 0
        loop.add_reader(self.wakeups.fileno(), self._wake)

    def _wake(self) -> None:
        for key in self.wakeups.take():
            waiter = self.waiters.get(key)
            if waiter is not None and not waiter.done():
                waiter.set_result(None)


_dispatchers: WeakValueDictionary[asyncio.AbstractEventLoop, _Dispatcher] = WeakValueDictionary()


async def run(call: Call) -> object:
    loop, key = asyncio.get_running_loop(), id(call)
    dispatcher = _dispatchers.get(loop)
    if dispatcher is None:
        dispatcher = _dispatchers[loop] = _Dispatcher(loop)
    dispatcher.calls_without_wait += 1
    if dispatcher.calls_without_wait > _CALLS_PER_YIELD:
        dispatcher.calls_without_wait = 0
        await asyncio.sleep(0)
    try:
        while (result := call.poll(dispatcher.wakeups, key)) is None:
            dispatcher.calls_without_wait = 0
            waiter = dispatcher.waiters[key] = loop.create_future()
            await waiter
    except BaseException as cause:
        call.cancel(cause)
        raise
    finally:
        dispatcher.waiters.pop(key, None)
    return result[0]


async def ready(value: object) -> object:
    return value
