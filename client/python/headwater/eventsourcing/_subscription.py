"""A subscription is a watch of the notification shard."""

import time
from collections.abc import Sequence

from eventsourcing.persistence import ApplicationRecorder, Notification, Subscription

from headwater import Entry, UnavailableError

from ._datastore import HeadwaterDatastore
from ._errors import translated
from ._format import decode, to_notification

# How far a search for a node can exceed its timeout, if several nodes are silent.
_SEARCH_SECONDS = 10


class HeadwaterSubscription(Subscription[ApplicationRecorder]):
    def __init__(
        self,
        recorder: ApplicationRecorder,
        datastore: HeadwaterDatastore,
        shard: str,
        gt: int | None,
        topics: Sequence[str],
    ) -> None:
        super().__init__(recorder, gt, topics)
        self._shard = shard
        self._datastore = datastore
        self._undecoded: Entry | None = None
        self._watch = datastore.client.watch(shard, max(gt or 0, 0))
        datastore.stop_at_close(self)

    def stop(self) -> None:
        """Ends the iteration, also in another thread that is waiting."""
        super().stop()
        self._watch.close()

    def _next_entry(self) -> Entry:
        """Waits out a failover, because the library's runners end at the first error."""
        deadline: float | None = None
        while True:
            began = time.monotonic()
            try:
                return next(self._watch)
            except UnavailableError:
                now = time.monotonic()
                # A much longer wait means that a node served the watch meanwhile, so this is another outage.
                if deadline is None or now - began > self._datastore.timeout + _SEARCH_SECONDS:
                    deadline = now + self._datastore.settle_timeout
                if now >= deadline:
                    raise

    @translated
    def __next__(self) -> Notification:
        while not self._has_been_stopped:
            # An entry stays until it is decoded, so that an error repeats.
            entry = self._undecoded = self._undecoded or self._next_entry()
            fields = decode(self._shard, entry)
            wanted = not self._topics or fields["topic"] in self._topics
            notification = to_notification(fields, entry.seqno) if wanted else None
            self._undecoded = None
            if notification is not None:
                return notification
        raise StopIteration
