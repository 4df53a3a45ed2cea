"""Forks, Ctrl-C, the interpreter's exit and the guide, each in a process of its own."""

import re
import subprocess
import sys
from pathlib import Path
from textwrap import dedent

import pytest


def run(source):
    result = subprocess.run([sys.executable, "-I", "-c", source], capture_output=True, text=True, timeout=100)
    assert (result.returncode, result.stderr) == (0, "")
    return result.stdout


@pytest.fixture(params=["None", "hw.ReplicaOptions(prefixes=[shard])"], ids=["client", "replica"])
def script(request, cluster, prefix):
    prelude = f"""
        import asyncio, os, signal, sys, threading, time, warnings
        import headwater as hw
        shard = {prefix!r}
        def connect(api=hw.Client):
            return api.connect({cluster.nodes}, timeout=30, replica={request.param})
        client = connect()
    """
    return lambda body: run(dedent(prelude) + dedent(body))


def test_a_forked_child_connects_again_and_leaves_its_parent_intact(script):
    output = script("""
        warnings.simplefilter("ignore", DeprecationWarning)
        with client, client.watch_next(shard) as watch:
            if os.fork() == 0:
                for call in (lambda: client.head(shard), lambda: client.append(shard, b""), watch.next):
                    try:
                        call()
                    except hw.ClosedError as error:
                        print("fork" in str(error))
                connect().append(shard, b"child")
                sys.exit()
            print(os.wait()[1], next(watch).data, client.append(shard, b"").seqno, client.head(shard).seqno)
    """)
    assert output == "True\n" * 3 + "0 b'child' 1 1\n"


def test_ctrl_c_interrupts_waits_and_loops(script):
    output = script("""
        async def read_forever():
            reader = await connect(hw.AsyncClient)
            while True:
                await reader.head(shard)
        signal.signal(signal.SIGINT, signal.default_int_handler)
        watch = client.watch(shard)
        for wait in (watch.next, lambda: asyncio.run(read_forever())):
            try:
                threading.Timer(0.4, os.kill, (os.getpid(), signal.SIGINT)).start()
                wait()
            except KeyboardInterrupt:
                print(client.append(shard, b"").seqno, next(watch).seqno)
    """)
    assert output == "0 0\n1 1\n"


def test_the_interpreter_exits_with_operations_pending(script):
    output = script("""
        def write():
            while True:
                client.append(shard, b"")
        def read():
            while True:
                client.head(shard), client.scan(shard)
        async def follow():
            async for _ in (await connect(hw.AsyncClient)).feed(shard):
                following.set()
        following = threading.Event()
        for work in (write, read, read, client.watch(shard + "idle").next, lambda: asyncio.run(follow())):
            threading.Thread(target=work, daemon=True).start()
        print(following.wait(), next(client.watch(shard, 20)).seqno)
    """)
    assert output == "True 20\n"


def test_closed_clients_and_loops_leave_no_descriptors(script):
    output = script("""
        async def use():
            async with await connect(hw.AsyncClient) as other, other.feed(shard) as feed:
                await anext(feed)
            return other, feed
        before = len(os.listdir("/proc/self/fd"))
        closed = [asyncio.run(use()) for _ in range(10)]
        # The first client can still open a connection to each node.
        while len(os.listdir("/proc/self/fd")) > before + 6:
            time.sleep(0.01)
        print("released")
    """)
    assert output == "released\n"


def test_the_guide_runs(own_cluster):
    guide = (Path(__file__).parents[3] / "docs/python.md").read_text()
    source = "".join(re.findall(r"^```python\n(.*?)^```", guide, re.DOTALL | re.MULTILINE))
    expected = re.findall(r"print\(.*\)  # (.*)", source)
    assert expected
    assert run(source.replace("127.0.0.1:7600", own_cluster.rw)).splitlines() == expected
