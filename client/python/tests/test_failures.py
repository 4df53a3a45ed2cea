"""Switchovers, unresponsive nodes, authentication and many concurrent calls."""

import asyncio
import os
import shutil
import signal
import subprocess
import threading
from contextlib import ExitStack, suppress
from itertools import islice

import pytest
from local_cluster import Cluster, program, wait_until

import headwater as hw


def test_writers_streams_and_replicas_follow_a_switchover(own_cluster):
    async def write_during_switchover():
        async with await hw.AsyncClient.connect(own_cluster.rw, timeout=60) as writer:
            count = 1

            async def write():
                nonlocal count
                written = await writer.append_once("log", b"%d" % count, producer="producer", sequence=count)
                assert written.seqno == count
                count += 1

            await write()
            switchover = asyncio.create_task(asyncio.to_thread(own_cluster.switchover))
            while not switchover.done():
                await write()
            await switchover
            await write()
            return count

    with hw.Client.connect(own_cluster.rw, timeout=60, read_from="rw", replica=hw.ReplicaOptions()) as client:
        client.append("log", b"0")
        streams = [client.watch("log"), (change for batch in client.feed("log") for change in batch.changes)]
        assert [next(stream).data for stream in streams] == [b"0", b"0"]
        count = asyncio.run(write_during_switchover())
        assert client.compare_and_set("log", count - 1, b"%d" % count).seqno == count
        for stream in streams:
            assert [int(item.data) for item in islice(stream, count)] == list(range(1, count + 1))
        reads = client.replica_status().local_reads
        wait_until(lambda: client.head("log") and client.replica_status().local_reads > reads, "reads are local")
        assert (client.head("log").seqno, client.replica_status().rw) == (count, own_cluster.rw)


def next_data(stream):
    for item in stream:
        for change in getattr(item, "changes", [item]):
            if not isinstance(change, hw.Complete):
                return change.data


@pytest.mark.parametrize("lose_history", [False, True])
def test_streams_reopen_after_an_outage(tmp_path, lose_history):
    with Cluster(tmp_path, replicas=0) as cluster, hw.Client.connect(cluster.nodes, timeout=60) as client:
        with cluster.outage():
            shutil.copytree(tmp_path / "node-0", tmp_path / "backup", ignore=shutil.ignore_patterns("*.sock"))
        client.append_once("log", b"before", producer="producer", sequence=0)
        hasty = client.with_timeout(1)
        streams = [hasty.watch("log"), hasty.feed("log"), hasty.watch_prefix("log")]
        assert [next_data(stream) for stream in streams] == [b"before"] * 3
        with cluster.outage():
            for stream in streams:
                with pytest.raises(hw.UnavailableError):
                    next_data(stream)
            if lose_history:
                shutil.rmtree(tmp_path / "node-0")
                (tmp_path / "backup").rename(tmp_path / "node-0")
        # A copied directory reuses the lost epoch's number. Another restart begins a new one, as a failover would.
        with cluster.outage():
            pass
        hw.Client.connect(cluster.nodes, timeout=60).append("log", b"after")
        if lose_history:
            for stream in streams * 2:
                with pytest.raises(hw.HistoryChangedError):
                    next_data(stream)
        else:
            assert [next_data(stream) for stream in streams] == [b"after"] * 3


def interrupt_then(action):
    """Signals the main thread once it waits, and then ends its wait with `action`."""
    # A background job inherits an ignored SIGINT.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    timer = threading.Timer(0.52, lambda: (os.kill(os.getpid(), signal.SIGINT), action()))
    timer.start()
    return timer


@pytest.mark.parametrize("method", ["feed", "watch_prefix"])
def test_a_signal_just_before_an_item_does_not_consume_it(client, prefix, method):
    with getattr(client, method)(prefix, since="now") as stream:
        next(stream)
        with pytest.raises(KeyboardInterrupt):
            writer = interrupt_then(lambda: client.append(prefix, b"a"))
            next_data(stream)
        writer.join()
        client.append(prefix, b"b")
        assert next_data(getattr(client, method)(prefix, after=stream.position)) == next_data(stream) == b"a"


def test_a_signal_just_before_a_response_has_the_note(tmp_path):
    with Cluster(tmp_path, replicas=0) as cluster, ExitStack() as frozen:
        client = hw.Client.connect(cluster.nodes, timeout=60)
        frozen.enter_context(cluster.frozen_rw())
        with pytest.raises(KeyboardInterrupt, match="outcome is unknown"):
            interrupt_then(frozen.close)
            client.append("log", b"")


def time_out(client, _):
    with pytest.raises(hw.UnknownOutcomeError, match="may have happened"):
        client.with_timeout(0.5).compare_and_set("log", 1, b"once")
    with pytest.raises(hw.UnavailableError):
        client.with_timeout(0.1).head("log")


def interrupt(client, _):
    interrupt_then(lambda: None)
    with pytest.raises(KeyboardInterrupt, match="outcome is unknown"):
        client.compare_and_set("log", 1, b"once")


def cancel(_, client):
    with pytest.raises(TimeoutError) as raised:
        asyncio.run(asyncio.wait_for(client.compare_and_set("log", 1, b"once"), 0.5))
    assert "outcome is unknown" in raised.value.__cause__.__notes__[0]


@pytest.mark.parametrize("abandon", [time_out, interrupt, cancel])
def test_an_abandoned_write_is_unknown_and_the_client_recovers(tmp_path, abandon):
    with Cluster(tmp_path, replicas=0) as cluster, hw.Client.connect(cluster.nodes, timeout=60) as client:
        async_client = asyncio.run(hw.AsyncClient.connect(cluster.nodes, timeout=60))
        client.append("log", b"")
        asyncio.run(async_client.append("log", b""))
        with cluster.frozen_rw():
            abandon(client, async_client)
        with suppress(hw.ConflictError):
            client.compare_and_set("log", 1, b"once")
        assert asyncio.run(async_client.head("log")) == hw.Entry(2, b"once")


def test_thousands_of_tasks_get_their_own_results(cluster, prefix):
    async def main():
        async with await hw.AsyncClient.connect(cluster.nodes, timeout=60) as client:
            await asyncio.gather(*(client.begin(f"{prefix}{number}", number, b"") for number in range(100)))
            return await asyncio.gather(*(client.head(f"{prefix}{number % 100}") for number in range(5000)))

    assert [entry.seqno for entry in asyncio.run(main())] == list(range(100)) * 50


def test_users_and_tls(tmp_path):
    def run(executable, arguments):
        return subprocess.check_output([executable, *arguments.split()], cwd=tmp_path, text=True, umask=0o077)

    secret = run(program("headwater"), "user ann --role writer --shards orders/ --file users.toml").strip()
    (tmp_path / "ann.secret").touch(0o600)
    (tmp_path / "ann.secret").write_text(secret)
    run("openssl", "rand -base64 -out secret 32")
    certificate = "req -x509 -newkey ed25519 -nodes"
    run("openssl", f"{certificate} -subj /CN=ca -keyout ca.key -out ca.pem")
    extensions = "-addext basicConstraints=CA:FALSE -addext subjectAltName=IP:127.0.0.1"
    run("openssl", f"{certificate} -subj /CN=node -CA ca.pem -CAkey ca.key {extensions} -keyout key -out cert")
    flags = "--secret-file secret --users users.toml --tls-cert cert --tls-key key --tls-ca ca.pem"
    with Cluster(tmp_path, *flags.split(), replicas=0) as cluster:
        ann = {"user": "ann", "tls_ca": tmp_path / "ca.pem"}
        for seqno, credentials in enumerate([{"secret": secret}, {"secret_file": tmp_path / "ann.secret"}]):
            with hw.Client.connect(cluster.nodes, **ann, **credentials) as client:
                assert client.append("orders/1", b"").seqno == seqno
                with pytest.raises(hw.AccessError, match="denied"):
                    client.head("payroll")
        for options in (ann | {"secret": "wrong"}, ann | {"secret": secret, "tls_ca": tmp_path / "cert"}):
            with pytest.raises(hw.AccessError):
                hw.Client.connect(cluster.nodes, **options)
