"""The SQLite view that release 1cc7b16e wrote resumes from its position, on that release's data directory."""

import json
import socket
import subprocess
from pathlib import Path

from local_cluster import Cluster
from xxhash import xxh3_64_hexdigest

import headwater as hw

FIXTURE = Path(__file__).parents[3] / "tests/compat/fixtures/format-4-1cc7b16e.tar.gz"


def readdress(directory: Path, address: str) -> None:
    """Replaces the members' addresses, because the recorded ports may belong to other processes here."""
    for file in (directory / "state-a", directory / "state-b"):
        stored = file.read_text()
        state = json.loads(stored.splitlines()[0].partition(" ")[2])
        members = json.loads(state["members"])
        for member in members["nodes"]:
            member["address"] = address
        text = json.dumps(state | {"members": json.dumps(members)})
        file.write_text(f"{xxh3_64_hexdigest(text.encode())} {text}\n".ljust(len(stored), "\0"))


def test_the_view_resumes_without_a_rebuild(tmp_path):
    subprocess.run(["tar", "-xzf", FIXTURE], cwd=tmp_path, check=True)
    expected = json.loads((tmp_path / "expected.json").read_text())
    stored = expected["view"]
    changes = sorted(
        (entry["lsn"], shard, entry["seqno"])
        for shard, entries in expected["shards"].items()
        if shard.startswith(stored["prefix"])
        for entry in entries
    )
    rows = [change[1:] for change in changes]
    handled = []

    class Events(hw.SQLiteState):
        schema = stored["schema"]

        def handle(self, db, change):
            handled.append((change.shard, change.seqno))
            db.execute("INSERT INTO events VALUES (?, ?)", handled[-1])

    sizes = [f"--{key.replace('_', '-')}={value}" for key, value in expected["settings"].items() if "bytes" in key]
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        readdress((tmp_path / "ro1").rename(tmp_path / "node-0"), f"127.0.0.1:{closed.getsockname()[1]}")
        with Cluster(tmp_path, *sizes, replicas=0) as cluster:
            cluster.cli("promote", "--force", "--deadline", "60s")
            cluster.cli("commit-mode", "local", "--deadline", "60s")
            with (
                hw.Client.connect(cluster.nodes, timeout=30) as client,
                client.view(stored["prefix"], Events(tmp_path / stored["file"])) as view,
                view.read() as db,
            ):
                assert db.execute("SELECT * FROM events ORDER BY rowid").fetchall() == rows
    assert handled == rows[stored["rows"] :]
