"""The stored entries: a JSON header, a newline and the state.

Users keep this format; see docs/guides/eventsourcing.md.
"""

import json
from functools import lru_cache
from typing import Any
from uuid import UUID

from eventsourcing.persistence import DataError, Notification, StoredEvent

from headwater import Entry

FORMAT = 1
SEQNO_MAX = 2**63 - 1

_to_json = json.JSONEncoder(separators=(",", ":")).encode
_from_json = json.JSONDecoder().raw_decode
_uuid = lru_cache(maxsize=1024)(UUID)


def encode(write_id: str, state: bytes = b"", /, **fields: str | int) -> bytes:
    return _to_json({"format": FORMAT, "write": write_id, **fields}).encode() + b"\n" + state


def encode_event(write_id: str, event: StoredEvent, **fields: int) -> bytes:
    originator = {"uuid" if isinstance(event.originator_id, UUID) else "id": str(event.originator_id)}
    return encode(write_id, event.state, **originator, version=event.originator_version, topic=event.topic, **fields)


def decode(shard: str, entry: Entry) -> dict[str, Any]:
    """The header's fields, and `state`."""
    header, _, state = entry.data.partition(b"\n")
    try:
        fields: dict[str, Any] = _from_json(header.decode())[0]
        found = fields["format"]
    except (ValueError, TypeError, KeyError):
        raise DataError(f"entry {entry.seqno} of {shard!r} was not written by headwater.eventsourcing") from None
    if found != FORMAT:
        raise DataError(f"entry {entry.seqno} of {shard!r} has format {found}; upgrade the headwater package")
    fields["state"] = state
    return fields


def to_event(fields: dict[str, Any]) -> StoredEvent:
    return StoredEvent(_originator(fields), fields["version"], fields["topic"], fields["state"])


def to_notification(fields: dict[str, Any], seqno: int) -> Notification:
    return Notification(_originator(fields), fields["version"], fields["topic"], fields["state"], seqno + 1)


def _originator(fields: dict[str, Any]) -> UUID | str:
    return _uuid(fields["uuid"]) if "uuid" in fields else fields["id"]
