"""Steers Schemathesis to requests that end and find data, and lists the rules that OpenAPI cannot express."""

import os
import re
from typing import Any

import requests
import schemathesis
from schemathesis import BaseSchema, Case, HookContext, Response
from schemathesis.core.failures import AcceptedNegativeData, Failure, ServerError
from schemathesis.openapi.checks import RejectedPositiveData

# Each parameter excludes the listed ones.
EXCLUDES = {
    "if-match": ["if-none-match", "producer", "sequence"],
    "if-none-match": ["producer", "sequence"],
    "last": ["from", "limit"],
    "after_lsn": ["after", "since"],
    "since": ["after"],
}

# The reasons for which a request that matches the document can get a 400.
INEXPRESSIBLE = [
    # OpenAPI has no constraints between parameters.
    "must be given together",
    "the producer needs a shard of its own",
    # `maxLength` counts characters, not bytes.
    "1024 bytes",
    # The limits of a key apply without its quotes and the white space around it.
    "one Idempotency-Key of",
    # The limit is a setting.
    "see entry_bytes_max",
    # The format `date-time` includes the years before 1970.
    "`since` must be",
    # Positions are opaque, and only a node can create one.
    "Last-Event-ID must be the id of an event",
    "after: .*position",
    # These depend on the log's state.
    "the largest seqno",
    "the commit's operation at index",
    "must start above its deleted head",
    r"sequence number \d+ of producer",
    "is past the log's end",
    "holds other data than receipts",
    "the commit order is known only after",
    # Some names under @pg/ can be read, but not written.
    "the shard is reserved",
    # JSON Schema counts 1.0 as an integer. The API does not, because a large one would be rounded.
    "invalid type: floating point",
]


@schemathesis.hook
def after_load_schema(_: HookContext, schema: BaseSchema) -> None:
    """Checks the document against the schema of OpenAPI 3.1."""
    schema.validate()


@schemathesis.hook
def before_call(_: HookContext, case: Case, kwargs: dict[str, Any]) -> None:
    remove_conflicts(case)
    query = case.query
    if case.path == "/v1/feed" and case.meta and case.meta.phase.name == "examples":
        # The document's example starts after all entries.
        query.clear()
    if case.path in ("/v1/feed", "/v1/watch/{shard}") and query.get("follow", True) in (True, "true"):
        query["follow"] = "false"
    # The cluster has one RO and a short log, so these wait until their deadline.
    waits = re.search(r"ed:([2-9]|1\d)", str(query.get("commit"))) or "at-least" in str(query.get("consistency"))
    if (waits or "after_lsn" in query) and has_timeout(case, range(11, 600_001), default=True):
        query["timeout_ms"] = 10


def has_timeout(case: Case, within: range, default: bool) -> bool:
    value = str(case.query.get("timeout_ms"))
    return value.isdecimal() and int(value) in within if "timeout_ms" in case.query else default


def remove_conflicts(case: Case) -> None:
    """Keeps the parameter under test from hiding behind the 400 for another."""
    tested = getattr(case.meta.phase.data, "parameter", None) if case.meta else None
    unwanted = {"last-event-id", "idempotency-key", "after" if case.path == "/v1/feed" else None} - {tested}
    for name, others in EXCLUDES.items():
        if name in case.query or name in case.headers:
            unwanted.update([name] if tested in others else others)
    for parameters in (case.query, case.headers):
        for name in unwanted.intersection(parameters):
            del parameters[name]


@schemathesis.hook("after_call")
def restore_example(_: HookContext, case: Case, response: Response) -> None:
    """Recreates the example shard, with data that is not UTF-8. Stateful tests check that it stays deleted."""
    url = response.request.url.partition("?")[0]
    is_deleted = case.method == "DELETE" and url.endswith("/shards/orders-1") and response.status_code == 200
    if is_deleted and case.meta.phase.name in ("examples", "coverage"):
        requests.put(url, b"\xff", auth=("ann", os.environ["SECRET"]), timeout=60).raise_for_status()


@schemathesis.hook("after_call")
def record_success(_: HookContext, case: Case, response: Response) -> None:
    """Records each operation that returned data. An empty list or stream would match any schema of its items."""
    is_empty = b":[]" in response.content and case.path != "/v1/openapi.json"
    if response.status_code == 200 and not is_empty and not response.content.startswith(b"event: caught-up"):
        with open("succeeded", "a") as succeeded:
            print(case.method, case.path, file=succeeded)


@schemathesis.hook
def filter_failure(_: HookContext, failure: Failure, case: Case, response: Response) -> bool:
    if isinstance(failure, ServerError):
        # These are the documented results of a deadline that is too short.
        return not (response.status_code in (503, 504) and has_timeout(case, range(5000), default=False))
    if isinstance(failure, AcceptedNegativeData) and case.path == "/v1/shards/{shard}":
        # An entry can be any data. The document calls JSON an object only for code generators.
        return case.media_type != "application/json" or isinstance(case.body, dict)
    if isinstance(failure, RejectedPositiveData) and response.status_code == 400:
        # The pattern of an ETag limits its digits, not its value.
        if "ETags" in response.text:
            return all(int(tag) < 2**63 for tag in re.findall("[0-9]+", " ".join(case.headers.values())))
        return not any(re.search(reason, response.text) for reason in INEXPRESSIBLE)
    return True
