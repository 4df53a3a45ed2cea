"""Uses the package that openapi-python-client generates."""

import os
from io import BytesIO

from headwater_client import Client, models
from headwater_client.api.default import append, atomic_commit, feed, get_head, scan
from headwater_client.types import File

client = Client(os.environ["API"])
assert append.sync("py/1", client=client, body=File(BytesIO(b"placed"))).seqno == 0
assert append.sync("py/1", client=client, body=models.AppendJsonBody.from_dict({"total": 5})).seqno == 1
commit = models.Commit(
    conditions=[models.IfHead(if_="head", shard="py/1", head=1)],
    operations=[models.Append(op="append", shard="py/1", data="paid")],
)
assert atomic_commit.sync(client=client, body=commit).effects[0].seqno == 2
assert atomic_commit.sync(client=client, body=commit).error.code == "mismatch"
assert get_head.sync("py/1", client=client).entry.data == "paid"
assert scan.sync("py/1", client=client).entries[0].data == "placed"
assert "placed" in feed.sync(client=client, follow=False)
