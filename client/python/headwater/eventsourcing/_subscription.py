"""A subscription is a watch of the notification shard."""

from collections.abc import Sequence

from eventsourcing.persistence import ApplicationRecorder, Notification, Subscription

from headwater import Entry

from ._datastore import HeadwaterDatastore
from ._errors import translated
from ._format import decode, to_notification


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
        self._undecoded: Entry | None = None
        self._watch = datastore.client.watch(shard, max(gt or 0, 0))
        datastore.stop_at_close(self)

    def stop(self) -> None:
        """Ends the iteration, also in another thread that is waiting."""
        super().stop()
        self._watch.close()

    @translated
    def __next__(self) -> Notification:
        while not self._has_been_stopped:
            # An entry stays until it is decoded, so that an error repeats.
            entry = self._undecoded = self._undecoded or next(self._watch)
            fields = decode(self._shard, entry)
            wanted = not self._topics or fields["topic"] in self._topics
            notification = to_notification(fields, entry.seqno) if wanted else None
            self._undecoded = None
            if notification is not None:
                return notification
        raise StopIteration
