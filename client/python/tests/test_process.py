"""Forks, Ctrl-C and the interpreter's exit, each in a process of its own."""

import subprocess
import sys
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


def test_a_forked_child_reconnects_and_leaves_its_parent_intact(script):
    output = script("""
        warnings.simplefilter("ignore", DeprecationWarning)
        once, awaited, unused = client.with_request_id(shard), asyncio.run(connect(hw.AsyncClient)), connect()
        first = once.append(shard, b"once")
        with client, client.watch_next(shard) as watch:
            if os.fork() == 0:
                try:
                    watch.next()
                except hw.ClosedError as error:
                    assert "fork" in str(error)
                unused.close()
                assert client.position >= first.lsn and once.append(shard, b"once") == first
                assert client.append(shard, b"same").lsn == once.position
                if os.fork() == 0:
                    client.append(shard, b"same")
                else:
                    assert os.wait()[1] == 0
                assert client.head(shard).seqno == asyncio.run(awaited.head(shard)).seqno == 2
                sys.exit()
            # With an inherited request id, this would count as a repetition of the child's append.
            print(os.wait()[1], next(watch).data, client.append(shard, b"same").seqno, unused.head(shard).seqno)
    """)
    assert output == "0 b'same' 3 3\n"


def test_a_forked_childs_clients_share_one_new_replica(cluster, prefix):
    source = f"""
        import asyncio, os, warnings, headwater as hw
        warnings.simplefilter("ignore", DeprecationWarning)
        options = hw.ReplicaOptions(prefixes=[{prefix!r}])
        client = asyncio.run(hw.AsyncClient.connect({cluster.nodes}, timeout=30, replica=options))
        session = client.session()
        asyncio.run(client.head({prefix!r}))
        async def blocks_the_loop():
            client.replica_status()
        async def work():
            await asyncio.gather(client.head({prefix!r}), blocks_the_loop(), session.head({prefix!r}))
        if os.fork() == 0:
            asyncio.run(work())
        else:
            os.wait()
        status = client.replica_status()
        print(status.local_reads + status.remote_reads)
    """
    assert run(dedent(source)) == "2\n1\n"


def test_under_gevent_a_wait_suspends_only_its_greenlet(script):
    output = script("""
        warnings.simplefilter("ignore")
        import gevent, gevent.monkey
        gevent.monkey.patch_all(ssl=False)
        watch = client.watch(shard)
        def follow(stream):
            try:
                return stream.next(30).data
            except hw.ClosedError:
                return "inherited"
        with gevent.Timeout(0.05, False):
            watch.next(30)
        followers = [gevent.spawn(follow, stream) for stream in (watch, client.watch(shard))]
        gevent.sleep(0.05)
        if (child := os.fork()) == 0:
            gevent.joinall([gevent.spawn(client.append, shard, b"x") for _ in range(50)], raise_error=True)
        else:
            assert os.waitpid(child, 0)[1] == 0
        print([follower.get() for follower in followers], len(client.scan(shard)))
        assert sum(len(batch.changes) for batch in client.feed(shard, follow=False)) == 50
    """)
    assert output == "['inherited', 'inherited'] 50\n[b'x', b'x'] 50\n"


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


def test_a_view_stays_with_its_process_and_works_under_gevent(script, tmp_path):
    output = script(f"""
        warnings.simplefilter("ignore")
        class Rows(hw.SQLiteState):
            schema = "CREATE TABLE t (data)"
            def handle(self, db, change):
                db.execute("INSERT INTO t VALUES (?)", [change.data])
        def count():
            client.append(shard, b"")
            with view.read() as db:
                return db.execute("SELECT count(*) FROM t").fetchone()[0]
        for patches in (False, True):
            if patches:
                view.close()
                import gevent.monkey
                gevent.monkey.patch_all(ssl=False)
            view = client.view(shard, Rows({str(tmp_path / "db")!r}))
            count()
            if (child := os.fork()) == 0:
                try:
                    count()
                except hw.ClosedError:
                    view.close()
                    sys.exit()
                sys.exit("the child has read its parent's view")
            print(os.waitpid(child, 0)[1], count(), flush=True)
    """)
    assert output == "0 3\n0 6\n"
