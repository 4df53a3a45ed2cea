"""Strong reads over verbs stay on the calling thread. `scripts/test-python --verbs` runs this on soft-RoCE."""

import asyncio
import inspect
import os
import re
import tempfile
from pathlib import Path

from local_cluster import Cluster

from headwater import HAS_VERBS, AsyncClient, Client, ReplicaOptions


def counts():
    """This thread's posts, which are `write` calls on soft-RoCE, and its sleeps."""
    text = Path("/proc/thread-self/io").read_text() + Path("/proc/thread-self/status").read_text()
    return [int(count) for count in re.findall(r"^(?:syscw|voluntary_ctxt_switches):\s*(\d+)", text, re.MULTILINE)]


async def result(value):
    return await value if inspect.isawaitable(value) else value


async def check(kind, nodes, address):
    # An emulated device can take longer than the default of 100 µs.
    replica = ReplicaOptions(transport="verbs", rdma=address, busy_poll=0.01)
    client = await result(kind.connect(nodes, timeout=60, replica=replica))
    await result(client.append("s", b"new"))
    direct = 0
    for _ in range(100):
        posts, sleeps = counts()
        assert (await result(client.head("s"))).data == b"new"
        direct += counts() == [posts + 1, sleeps]
    # The first read can wait for the append, and the host can stall an emulated device.
    assert direct >= 90, direct
    print(f"{kind.__name__}: {direct} of 100 reads took one post and no sleep")


if __name__ == "__main__":
    assert HAS_VERBS
    rw, ours = os.environ["RDMA_ADDRESSES"].split(",")
    flags = ["--rdma", rw, "--lease", "30s"]
    with tempfile.TemporaryDirectory() as directory, Cluster(Path(directory), *flags, replicas=0) as cluster:
        for kind in Client, AsyncClient:
            asyncio.run(check(kind, cluster.nodes, ours))
