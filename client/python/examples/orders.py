"""Event-sourced orders, with two views: one keeps e-mail addresses unique, and one sums the revenue in SQLite.

export HEADWATER_NODES=127.0.0.1:7600
python orders.py register ann ann@example.com
python orders.py place 17 ann 2500
python orders.py pay 17
python orders.py project revenue.db --follow
"""

import argparse
import json
import os
import sqlite3
import sys
import time

from headwater import Batch, Change, Client, Commit, ConflictError, HeadwaterError, SQLiteState, UnknownOutcomeError

PREFIX = "orders/"
CUSTOMERS = "customers/"


class Owners(dict[str, str]):
    """The customer of each e-mail address. It is in memory, so it has no position, and each process builds it again."""

    def apply(self, batch: Batch) -> None:
        for change in batch.changes:
            if change.kind == "append":
                self[json.loads(change.data)["email"]] = change.shard.removeprefix(CUSTOMERS)

    def position(self) -> None:
        return None

    def reset(self) -> None:
        self.clear()


class Revenue(SQLiteState):
    """The sum of each customer's paid orders. It counts each event exactly once, also across restarts."""

    schema = "CREATE TABLE revenue (customer TEXT PRIMARY KEY, cents INTEGER)"

    def handle(self, db: sqlite3.Connection, change: Change) -> None:
        if change.kind == "append" and (event := json.loads(change.data))["type"] == "paid":
            add = "INSERT INTO revenue VALUES (:customer, :cents) ON CONFLICT DO UPDATE SET cents = cents + :cents"
            db.execute(add, event)


def register(client: Client, customer: str, email: str) -> None:
    """Gives a customer an address that no other has. If a customer changes after the check, it checks again."""
    event = json.dumps({"email": email}).encode()
    with client.view(CUSTOMERS, Owners()) as view:
        while True:
            with (read := view.read()) as owners:
                if email in owners:
                    sys.exit(f"{email} already belongs to {owners[email]}")
            try:
                client.commit(Commit().if_prefix_unchanged(CUSTOMERS, read.lsn).append(CUSTOMERS + customer, event))
                return
            except ConflictError:
                continue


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
    """Prints the revenue. A read is strong, so it includes every payment that has been acknowledged."""
    with client.view(PREFIX, Revenue(path)) as view:
        printed = None
        while True:
            with view.read() as db:
                revenue = json.dumps(dict(db.execute("SELECT customer, cents FROM revenue")))
            if revenue != printed:
                print(printed := revenue, flush=True)
            if not follow:
                return
            time.sleep(0.1)


def main() -> None:
    parser = argparse.ArgumentParser(description="Event-sourced orders on the cluster at HEADWATER_NODES")
    commands = parser.add_subparsers(required=True)
    command = commands.add_parser("register")
    command.set_defaults(run=register)
    command.add_argument("customer")
    command.add_argument("email")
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
