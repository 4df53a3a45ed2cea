"""The read-only connections of a SQLite view. Each read has one to itself, with a snapshot at the read's LSN (V9)."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from typing import Any, Literal

from ._errors import ViewError
from ._pool import Pool

# Some builds of Python lack it, and the rest of the package works there.
with suppress(ImportError):
    import sqlite3

    class Connection(sqlite3.Connection):
        """It closes with its last reference, because another thread may be using it when the view stops."""

        is_reader = False
        """A reader ignores `commit`, `rollback`, `close` and the end of `with`, which would end its snapshot."""

        def commit(self) -> None:
            if not self.is_reader:
                super().commit()

        def rollback(self) -> None:
            if not self.is_reader:
                super().rollback()

        def close(self) -> None:
            if not self.is_reader:
                super().close()

        def __exit__(self, *error: Any) -> Literal[False]:
            return False if self.is_reader else super().__exit__(*error)

        def __del__(self) -> None:
            with suppress(sqlite3.ProgrammingError):
                super().close()


def end(db: sqlite3.Connection, statement: str) -> None:
    """Ends any transaction. Depending on `autocommit`, `commit()` and `rollback()` do nothing or begin another."""
    if db.in_transaction:
        db.execute(statement)


class Reader:
    """A place in the pool. Its connection is opened when a read first needs it."""

    __slots__ = ("db", "generation")

    def __init__(self) -> None:
        self.db: Connection | None = None
        self.generation = 0
        """That of its snapshot; 0 without one."""

    def end_snapshot(self) -> None:
        self.generation = 0
        if (db := self.db) is not None:
            end(db, "ROLLBACK")


class Snapshots(Pool[Reader]):
    """Invariant: an idle reader has no snapshot from before the last batch, because that makes SQLite's WAL grow.

    It keeps a current one, so that queries between two batches need no file locks.
    """

    def __init__(
        self, limit: int, connect: Callable[[], Connection], is_current: Callable[[sqlite3.Connection], bool]
    ) -> None:
        super().__init__(limit, Reader)
        self._connect = connect
        self._is_current = is_current
        self.generation = 1

    def begin(self, reader: Reader) -> sqlite3.Connection:
        """Gives the reader a snapshot of the current state. No batch may be applied meanwhile."""
        reader.end_snapshot()
        # An unfinished cursor of an earlier read keeps its connection in that read's snapshot.
        if reader.db is None or not self._take_snapshot(reader.db):
            reader.db = None
            db = self._connect()
            db.execute("PRAGMA query_only = ON")
            db.is_reader = True
            if not self._take_snapshot(db):
                raise ViewError("the view's file was replaced while the view was open")
            reader.db = db
        reader.generation = self.generation
        return reader.db

    def tidy(self, reader: Reader) -> None:
        """Ends the snapshot of an idle reader. It does nothing if a read has taken that meanwhile."""
        try:
            self.idle.remove(reader)
        except ValueError:
            return
        try:
            reader.end_snapshot()
        finally:
            self.idle.append(reader)
            self.dispatch()

    def expire(self) -> None:
        """Announces that the state is about to change. A reader that is returned later sees the new generation."""
        self.generation += 1
        for reader in self.idle.copy():
            if reader.generation:
                self.tidy(reader)

    def clear(self) -> None:
        """Drops the idle connections, once no read can begin."""
        self.expire()
        for reader in self.idle.copy():
            reader.db = None

    def _take_snapshot(self, db: sqlite3.Connection) -> bool:
        # The transaction's first query fixes its snapshot.
        db.execute("BEGIN")
        if not (is_current := self._is_current(db)):
            end(db, "ROLLBACK")
        return is_current
