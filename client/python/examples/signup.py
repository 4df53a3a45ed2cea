"""A web service in which each user has a unique email address. It queries a SQLite view, and guards its writes with it.

pip install ./client/python fastapi uvicorn
HEADWATER_NODES=127.0.0.1:7600 uvicorn --app-dir client/python/examples --workers 3 signup:app
curl -X PUT -H 'Idempotency-Key: 1' 'localhost:8000/users/ann?email=ann@example.com'
curl 'localhost:8000/users?email=ann@example.com'
"""

import asyncio
import itertools
import os
import sqlite3
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Annotated

from fastapi import Depends, FastAPI, Header, HTTPException, Request
from fastapi.responses import JSONResponse

import headwater

PREFIX = "users/"


class Users(headwater.SQLiteState):
    schema = "CREATE TABLE users (name TEXT PRIMARY KEY, email TEXT); CREATE INDEX by_email ON users (email)"
    skips_gaps = True

    def handle(self, db: sqlite3.Connection, change: headwater.Change) -> None:
        name = change.shard.removeprefix(PREFIX)
        if change.kind == "append":
            db.execute("REPLACE INTO users VALUES (?, ?)", [name, change.data.decode()])
        elif change.kind == "delete":
            db.execute("DELETE FROM users WHERE name = ?", [name])


def owners(db: sqlite3.Connection, email: str) -> list[str]:
    return [name for (name,) in db.execute("SELECT name FROM users WHERE email = ?", [email])]


async def open_view(client: headwater.AsyncClient) -> headwater.AsyncView[sqlite3.Connection]:
    """Uses the first file that no other worker has. A restarted worker thus resumes instead of rebuilding."""
    numbers = itertools.count()
    while True:
        try:
            return await client.view(PREFIX, Users(f"users-{next(numbers)}.db"))
        except headwater.ViewError as error:
            if not isinstance(error.__cause__, BlockingIOError):
                raise


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncIterator[None]:
    """Runs in each worker."""
    nodes = os.environ.get("HEADWATER_NODES", "127.0.0.1:7600").split(",")
    async with await headwater.AsyncClient.connect(nodes, timeout=30) as client, await open_view(client) as view:
        app.state.client = client
        app.state.view = view
        app.state.turn = asyncio.Lock()
        yield


app = FastAPI(lifespan=lifespan)


async def snapshot() -> AsyncIterator[sqlite3.Connection]:
    async with app.state.view.read() as db:
        yield db


async def writer(idempotency_key: Annotated[str, Header()]) -> headwater.AsyncClient:
    """With the caller's request id, so that the caller can repeat a request after any failure."""
    client: headwater.AsyncClient = app.state.client
    return client.with_request_id(idempotency_key)


Snapshot = Annotated[sqlite3.Connection, Depends(snapshot)]
Writer = Annotated[headwater.AsyncClient, Depends(writer)]


@app.get("/users")
async def find(email: str, db: Snapshot) -> list[str]:
    return owners(db, email)


@app.put("/users/{name}", status_code=201)
async def sign_up(name: str, email: str, client: Writer) -> None:
    shard = PREFIX + name
    # Of the commits that depend on one state, only one can win. A worker's requests therefore take turns.
    async with app.state.turn:
        while True:
            async with (read := app.state.view.read()) as db:
                # A repeated request finds its own user.
                if owners(db, email) not in ([], [name]):
                    raise HTTPException(409, "the email address is taken")
            commit = headwater.Commit().if_prefix_unchanged(PREFIX, read.lsn).if_head(shard, None)
            try:
                await client.commit(commit.append(shard, email.encode()))
                return
            except headwater.ConflictError as conflict:
                if conflict.condition == 1:
                    raise HTTPException(409, "the name is taken") from None


@app.delete("/users/{name}", status_code=204)
async def leave(name: str, client: Writer) -> None:
    try:
        await client.delete(PREFIX + name)
    except headwater.ShardNotFoundError:
        raise HTTPException(404, "there is no such user") from None


@app.exception_handler(headwater.UnavailableError)
@app.exception_handler(headwater.UnknownOutcomeError)
async def ask_for_a_retry(_: Request, error: Exception) -> JSONResponse:
    return JSONResponse({"detail": str(error)}, 503)


@app.exception_handler(headwater.InvalidArgumentError)
async def reject(_: Request, error: Exception) -> JSONResponse:
    return JSONResponse({"detail": str(error)}, 422)
