"""Event-sourced orders, with a projection into SQLite that processes each event exactly once.

export HEADWATER_NODES=127.0.0.1:7600
python orders.py place 17 ann 2500
python orders.py pay 17
python orders.py project revenue.db --follow
"""

import argparse
import json
import os
import sqlite3
import sys
from contextlib import closing

from headwater import Client, ConflictError, HeadwaterError, UnknownOutcomeError

PREFIX = "orders/"


def place(client: Client, order: str, customer: str, cents: int) -> None:
    event = {"type": "placed", "customer": customer, "cents": cents}
    try:
        client.compare_and_set(PREFIX + order, None, json.dumps(event).encode())
    except ConflictError:
        sys.exit(f"order {order} already exists")


def finish(client: Client, order: str, outcome: str) -> None:
    """Pays or cancels an order. If another command changes the order first, it decides again."""
    while entries := client.scan(PREFIX + order):
        state = {}
        for entry in entries:
            state.update(json.loads(entry.data))
        if state["type"] != "placed":
            sys.exit(f"order {order} is already {state['type']}")
        try:
            client.compare_and_set(PREFIX + order, entries[-1].seqno, json.dumps(state | {"type": outcome}).encode())
            return
        except ConflictError:
            continue
    sys.exit(f"order {order} does not exist")


def project(client: Client, path: str, follow: bool) -> None:
    """Sums the paid orders of each customer. The sums and the feed position change in one transaction."""
    with closing(sqlite3.connect(path)) as db:
        db.executescript("""
            CREATE TABLE IF NOT EXISTS revenue (customer TEXT PRIMARY KEY, cents INTEGER);
            CREATE TABLE IF NOT EXISTS feed AS SELECT NULL AS position;
        """)
        [(position,)] = db.execute("SELECT position FROM feed")
        for batch in client.feed(PREFIX, after=position, follow=follow):
            events = [json.loads(change.data) for change in batch.changes if change.kind == "append"]
            with db:
                moved = db.execute("UPDATE feed SET position = ? WHERE position IS ?", (batch.position, position))
                if not moved.rowcount:
                    sys.exit(f"another projection is writing to {path}")
                db.executemany(
                    "INSERT INTO revenue VALUES (:customer, :cents) ON CONFLICT DO UPDATE SET cents = cents + :cents",
                    [event for event in events if event["type"] == "paid"],
                )
            position = batch.position
            print(json.dumps(dict(db.execute("SELECT customer, cents FROM revenue"))), flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description="Event-sourced orders on the cluster at HEADWATER_NODES")
    commands = parser.add_subparsers(required=True)
    command = commands.add_parser("place")
    command.set_defaults(run=place)
    command.add_argument("order")
    command.add_argument("customer")
    command.add_argument("cents", type=int)
    for name, outcome in [("pay", "paid"), ("cancel", "cancelled")]:
        command = commands.add_parser(name)
        command.set_defaults(run=finish, outcome=outcome)
        command.add_argument("order")
    command = commands.add_parser("project")
    command.set_defaults(run=project)
    command.add_argument("path")
    command.add_argument("--follow", action="store_true")
    arguments = vars(parser.parse_args())
    try:
        with Client.connect(os.environ.get("HEADWATER_NODES", "127.0.0.1:7600")) as client:
            arguments.pop("run")(client, **arguments)
    except UnknownOutcomeError:
        sys.exit("the outcome is unknown; repeat the command, which takes effect at most once")
    except HeadwaterError as error:
        sys.exit(str(error))


if __name__ == "__main__":
    main()
