"""Runs the extension's calls as coroutines.

The awaiting task polls its call, so a result never waits in a future that cancellation could discard.
"""

import asyncio
from weakref import WeakValueDictionary

from ._native import Call, Wakeups

# A loop of local reads never waits, so it would starve other tasks and its own cancellation.
_CALLS_PER_YIELD = 256
_calls_without_wait = 0


class _Dispatcher:
    """Wakes the tasks of one event loop, whose reader keeps it alive."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.wakeups = Wakeups()
        self.waiters: dict[int, asyncio.Future[None]] = {}
        loop.add_reader(self.wakeups.fileno(), self._wake)

    def _wake(self) -> None:
        for key in self.wakeups.take():
            waiter = self.waiters.get(key)
            if waiter is not None and not waiter.done():
                waiter.set_result(None)


_dispatchers: WeakValueDictionary[asyncio.AbstractEventLoop, _Dispatcher] = WeakValueDictionary()


async def run(call: Call) -> object:
    global _calls_without_wait
    _calls_without_wait += 1
    if _calls_without_wait > _CALLS_PER_YIELD:
        _calls_without_wait = 0
        await asyncio.sleep(0)
    try:
        if (result := call.poll(None, 0)) is None:
            _calls_without_wait = 0
            result = await _wait(call)
    except BaseException as cause:
        call.cancel(cause)
        raise
    return result[0]


async def _wait(call: Call) -> tuple[object]:
    loop, key = asyncio.get_running_loop(), id(call)
    dispatcher = _dispatchers.get(loop)
    if dispatcher is None:
        dispatcher = _dispatchers[loop] = _Dispatcher(loop)
    try:
        while (result := call.poll(dispatcher.wakeups, key)) is None:
            waiter = dispatcher.waiters[key] = loop.create_future()
            await waiter
    finally:
        dispatcher.waiters.pop(key, None)
    return result


async def ready(value: object) -> object:
    return value
