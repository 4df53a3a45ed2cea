"""A persistence module for the `eventsourcing` library: set `PERSISTENCE_MODULE=headwater.eventsourcing`."""

from ._datastore import HeadwaterDatastore
from ._errors import UnsettledWriteError
from ._events import HeadwaterAggregateRecorder, HeadwaterApplicationRecorder, HeadwaterProcessRecorder
from ._factory import HeadwaterFactory
from ._snapshots import HeadwaterSnapshotRecorder
from ._tracking import HeadwaterTrackingRecorder

__all__ = [
    "HeadwaterAggregateRecorder",
    "HeadwaterApplicationRecorder",
    "HeadwaterDatastore",
    "HeadwaterFactory",
    "HeadwaterProcessRecorder",
    "HeadwaterSnapshotRecorder",
    "HeadwaterTrackingRecorder",
    "UnsettledWriteError",
]
