"""A view's state in a SQLite file."""

from __future__ import annotations

import fcntl
import os
import threading
from abc import ABC, abstractmethod
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from importlib import import_module
from typing import Any
from weakref import WeakSet

from ._errors import InvalidArgumentError, ViewError
from ._types import Batch, Change

# Some builds of Python lack it, and the rest of the package works there.
with suppress(ImportError):
    import sqlite3

    class _Connection(sqlite3.Connection):
        """It closes with its last reference, because another thread may be using it when the view stops."""

        def __del__(self) -> None:
            with suppress(sqlite3.ProgrammingError):
                self.close()


class _Reader(threading.local):
    db: sqlite3.Connection | None = None
    position: str | None = None


class SQLiteState(ABC):
    """Tables that a view keeps current. Subclass it with `schema` and `handle`. A read gets a read-only connection.

    The file has the view's position too, and belongs to one view at a time.
    """

    schema: str = ""
    """The statements that create the tables. If they change, the view is rebuilt."""
    version: int = 1
    """Change it to rebuild the view, as when `handle` has changed."""
    skips_gaps: bool = False
    """See `ViewState`."""

    def __init__(self, path: str | os.PathLike[str]) -> None:
        import_module("sqlite3")
        if os.fspath(path) in ("", ":memory:"):
            raise InvalidArgumentError("a SQLite view needs a file, because each reading thread has its own connection")
        self.path = os.path.realpath(path)
        self.__position: str | None = None
        self.__reader = _Reader()
        self.__snapshots: WeakSet[sqlite3.Connection] = WeakSet()

    @abstractmethod
    def handle(self, db: sqlite3.Connection, change: Change) -> None:
        """Applies one change, within the batch's transaction. It cannot commit."""

    def configure(self, db: sqlite3.Connection) -> None:  # noqa: B027
        """Prepares each new connection, as with a row factory or SQL functions.

        The view controls its transactions itself, whatever `autocommit` and `isolation_level` are.
        """

    def position(self) -> str | None:
        return self.__position

    def apply(self, batch: Batch) -> None:
        # An idle reader's transaction would make SQLite's WAL grow without bound.
        for reader in self.__snapshots:
            _end(reader, "ROLLBACK")
        self.__snapshots.clear()
        with _committing(self.__writer) as db:
            db.execute("BEGIN IMMEDIATE")
            # V1: a commit in `handle` would store effects without their position.
            db.set_authorizer(_deny_transactions)
            try:
                for change in batch.changes:
                    self.handle(db, change)
                    if not db.in_transaction:
                        raise ViewError("a statement in `handle` has rolled back the batch")
            finally:
                db.set_authorizer(None)
            db.execute("UPDATE headwater_view SET position = ?", [batch.position])
        self.__position = batch.position

    def reset(self) -> None:
        with _committing(self.__writer) as db:
            drops = "".join(f"DROP {kind} IF EXISTS {name};" for kind, name in _tables(db))
            db.executescript(f"BEGIN IMMEDIATE; PRAGMA defer_foreign_keys = ON; {drops} {self.schema}")
            db.execute("CREATE TABLE headwater_view (position TEXT, schema TEXT, version INTEGER)")
            db.execute("INSERT INTO headwater_view VALUES (NULL, ?, ?)", [self.schema, self.version])
        self.__position = None

    def _open(self, resources: ExitStack) -> None:
        # Closing another descriptor of the database itself would release SQLite's locks.
        lock = os.open(self.path + ".lock", os.O_CREAT | os.O_RDWR, 0o666)
        resources.callback(os.close, lock)
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise ViewError(f"another view is using {self.path}; give each its own file") from None
        try:
            db = self.__writer = self.__connect()
            resources.callback(self.__close, lock, os.getpid())
            if (tables := _tables(db)) and ("table", '"headwater_view"') not in tables:
                raise ViewError(f"{self.path} has tables that no view has created; choose another file")
            db.executescript("PRAGMA journal_mode = WAL; PRAGMA synchronous = NORMAL")
            self.__position = self.__stored_position(db) if tables else None
        except sqlite3.DatabaseError as error:
            raise ViewError(f"cannot open {self.path}: {error}") from error

    def __close(self, lock: int, owner: int) -> None:
        if os.getpid() == owner:
            self.__reader = _Reader()
            self.__writer.close()
            # A forked child has a copy of the descriptor, which would keep the lock.
            fcntl.flock(lock, fcntl.LOCK_UN)

    def _reader(self) -> sqlite3.Connection:
        """This thread's connection. No batch may be applied meanwhile."""
        reader = self.__reader
        if (db := reader.db) is None or reader.position is not self.__position:
            # An unfinished cursor of an earlier read keeps its connection in that read's snapshot.
            if db is None or self.__stored_position(db) != self.__position:
                db = self.__connect()
                db.execute("PRAGMA query_only = ON")
                if self.__stored_position(db) != self.__position:
                    raise ViewError(f"{self.path} was replaced while its view was open")
            # It lasts until the next batch, so that queries need no file locks.
            if not db.in_transaction:
                db.execute("BEGIN")
            self.__snapshots.add(db)
            reader.db, reader.position = db, self.__position
        return db

    def __connect(self) -> sqlite3.Connection:
        db = sqlite3.connect(self.path, isolation_level=None, check_same_thread=False, factory=_Connection)
        self.configure(db)
        # Setting `autocommit` to False begins a transaction.
        _end(db, "COMMIT")
        return db

    def __stored_position(self, db: sqlite3.Connection) -> str | None:
        query = "SELECT position FROM headwater_view WHERE schema = ? AND version = ?"
        return next((position for (position,) in _rows(db, query, self.schema, self.version)), None)


def _end(db: sqlite3.Connection, statement: str) -> None:
    """Ends any transaction. Depending on `autocommit`, `commit()` and `rollback()` do nothing or begin another."""
    if db.in_transaction:
        db.execute(statement)


@contextmanager
def _committing(db: sqlite3.Connection) -> Iterator[sqlite3.Connection]:
    """Commits the transaction that the block begins, or rolls it back after an exception."""
    try:
        yield db
        db.execute("COMMIT")
    finally:
        _end(db, "ROLLBACK")


def _rows(db: sqlite3.Connection, query: str, *parameters: object) -> list[Any]:
    """Tuples with `str` for text, whichever factories `configure` has set."""
    cursor = db.cursor()
    cursor.row_factory = None
    text_factory, db.text_factory = db.text_factory, str
    try:
        return cursor.execute(query, parameters).fetchall()
    finally:
        db.text_factory = text_factory


def _tables(db: sqlite3.Connection) -> list[tuple[str, str]]:
    """Kinds and quoted names. A virtual table precedes the tables that store it, and later tables precede earlier."""
    query = """
        SELECT type, printf('"%w"', name) FROM sqlite_master
        WHERE type IN ('table', 'view') AND name NOT GLOB 'sqlite_*' ORDER BY rootpage > 0, rowid DESC
    """
    return _rows(db, query)


def _deny_transactions(action: int, *_: object) -> int:
    return sqlite3.SQLITE_DENY if action == sqlite3.SQLITE_TRANSACTION else sqlite3.SQLITE_OK
