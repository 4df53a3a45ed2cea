"""A view's state in a SQLite file."""

from __future__ import annotations

import fcntl
import os
from abc import ABC, abstractmethod
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from importlib import import_module
from typing import Any

from ._errors import InvalidArgumentError, ViewError
from ._snapshots import Snapshots, end
from ._types import Batch, Change

# Some builds of Python lack it, and the rest of the package works there.
with suppress(ImportError):
    import sqlite3

    from ._snapshots import Connection

# Each time that SQLite's WAL has grown by this much, new reads pause for up to this time, so that it can be emptied.
_WAL_BYTES = 32 << 20
_CHECKPOINT_MS = 250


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
    max_readers: int = 256
    """The most reads at a time. Each has a connection with two open files. Further reads wait."""

    def __init__(self, path: str | os.PathLike[str]) -> None:
        import_module("sqlite3")
        if os.fspath(path) in ("", ":memory:"):
            raise InvalidArgumentError("a SQLite view needs a file, because each read has its own connection")
        self.path = os.path.realpath(path)
        self.__position: str | None = None
        self.__wal_bytes_max = _WAL_BYTES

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
        self._view_snapshots.expire()
        self.__limit_wal()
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
        self._view_snapshots.expire()
        with _committing(self.__writer) as db:
            drops = "".join(f"DROP {kind} IF EXISTS {name};" for kind, name in _tables(db))
            db.executescript(f"BEGIN IMMEDIATE; PRAGMA defer_foreign_keys = ON; {drops} {self.schema}")
            db.execute("CREATE TABLE headwater_view (position TEXT, schema TEXT, version INTEGER)")
            db.execute("INSERT INTO headwater_view VALUES (NULL, ?, ?)", [self.schema, self.version])
        self.__position = None

    def _open(self, resources: ExitStack) -> None:
        if self.max_readers < 1:
            raise InvalidArgumentError("`max_readers` must be at least 1")
        # Closing another descriptor of the database itself would release SQLite's locks.
        lock = os.open(self.path + ".lock", os.O_CREAT | os.O_RDWR, 0o666)
        resources.callback(os.close, lock)
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError as error:
            raise ViewError(f"another view is using {self.path}; give each its own file") from error
        self._view_snapshots = Snapshots(self.max_readers, self.__connect, self.__is_current)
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
            self._view_snapshots.clear()
            self.__writer.close()
            # A forked child has a copy of the descriptor, which would keep the lock.
            fcntl.flock(lock, fcntl.LOCK_UN)

    def __limit_wal(self) -> None:
        """SQLite reuses its WAL only at a moment without readers, which a busy server never has."""
        if _file_bytes(self.path + "-wal") <= self.__wal_bytes_max:
            return
        db = self.__writer
        [(busy_ms,)] = _rows(db, "PRAGMA busy_timeout")
        _rows(db, f"PRAGMA busy_timeout = {_CHECKPOINT_MS}")
        _rows(db, "PRAGMA wal_checkpoint(TRUNCATE)")
        _rows(db, f"PRAGMA busy_timeout = {busy_ms}")
        self.__wal_bytes_max = _file_bytes(self.path + "-wal") + _WAL_BYTES

    def __is_current(self, db: sqlite3.Connection) -> bool:
        return self.__stored_position(db) == self.__position

    def __connect(self) -> Connection:
        db = sqlite3.connect(self.path, isolation_level=None, check_same_thread=False, factory=Connection)
        self.configure(db)
        # Setting `autocommit` to False begins a transaction.
        end(db, "COMMIT")
        return db

    def __stored_position(self, db: sqlite3.Connection) -> str | None:
        query = "SELECT position FROM headwater_view WHERE schema = ? AND version = ?"
        return next((position for (position,) in _rows(db, query, self.schema, self.version)), None)


def _file_bytes(path: str) -> int:
    try:
        return os.stat(path).st_size
    except FileNotFoundError:
        return 0


@contextmanager
def _committing(db: sqlite3.Connection) -> Iterator[sqlite3.Connection]:
    """Commits the transaction that the block begins, or rolls it back after an exception."""
    try:
        yield db
        db.execute("COMMIT")
    finally:
        end(db, "ROLLBACK")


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
