"""An application's connection, and reads that span several responses."""

from collections.abc import Callable, Iterator
from weakref import WeakValueDictionary

from eventsourcing.persistence import ApplicationRecorder, DataError, InterfaceError, Subscription

from headwater import Client, Entry

from ._errors import translated
from ._format import SEQNO_MAX

PAGE_ENTRIES = 1024


class HeadwaterDatastore:
    """The shards of one application or view, all under `prefix`."""

    @translated
    def __init__(self, connect: Callable[[], Client], prefix: str, settle_timeout: float, timeout: float = 5) -> None:
        self.prefix = prefix
        self.settle_timeout = settle_timeout
        self.timeout = timeout
        self._client = connect()
        self._closed = False
        self._subscriptions: WeakValueDictionary[int, Subscription[ApplicationRecorder]] = WeakValueDictionary()

    @property
    def client(self) -> Client:
        if self._closed:
            raise InterfaceError("the application is closed")
        return self._client

    def stop_at_close(self, subscription: Subscription[ApplicationRecorder]) -> None:
        self._subscriptions[id(subscription)] = subscription

    def close(self) -> None:
        self._closed = True
        for reference in self._subscriptions.valuerefs():
            if subscription := reference():
                subscription.stop()
        self._client.close()

    def ascending(self, shard: str, first: int, last: int, needed: int | None = None) -> Iterator[Entry]:
        """The entries from `first` to `last`. `needed` sizes the first request, and later ones grow."""
        start, size = first, needed or PAGE_ENTRIES
        while first <= last:
            page = self.client.scan(shard, first, min(size, PAGE_ENTRIES, last - first + 1))
            if not page and first > start:
                raise DataError(f"{shard!r} was deleted during the read")
            if page and page[-1].seqno > last:
                yield from (entry for entry in page if entry.seqno <= last)
                return
            yield from page
            if not page.more:
                return
            first, size = page[-1].seqno + 1, 4 * len(page)

    def descending(self, shard: str, first: int = 0, last: int = SEQNO_MAX) -> Iterator[Entry]:
        """The entries from `last` down to `first`. The head takes one request."""
        [found] = self.client.heads([shard])
        if found is None or found.entry is None:
            return
        if first <= found.head <= last:
            yield found.entry
        first, last, size = max(first, found.lo), min(last, found.head - 1), 4
        while first <= last:
            start = max(first, last - size + 1)
            yield from reversed(list(self.ascending(shard, start, last)))
            last, size = start - 1, min(4 * size, PAGE_ENTRIES)


class HeadwaterRecorder:
    def __init__(self, datastore: HeadwaterDatastore) -> None:
        self.datastore = datastore
