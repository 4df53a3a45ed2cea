"""What a program does that uses psycopg 3: transactions that it did not ask for, parameters by name and place, both formats, a pipeline."""

import psycopg
from psycopg import errors

SCAN = "SELECT sequence_number, data FROM consensus WHERE shard = %s AND sequence_number >= %s ORDER BY sequence_number"
INSERT = "INSERT INTO consensus VALUES (%s, %s, %s)"

with psycopg.connect() as connection:
    connection.execute(INSERT, ("a", 0, b"\x00one"))
with psycopg.connect(autocommit=True, prepare_threshold=1) as connection:
    for seqno in range(1, 10):
        connection.execute(INSERT, ("a", seqno, str(seqno).encode()))
    for binary in (False, True):
        rows = connection.execute(SCAN, ("a", 0), binary=binary).fetchall()
        assert rows == [(0, b"\x00one")] + [(seqno, str(seqno).encode()) for seqno in range(1, 10)], rows
    try:
        connection.execute(INSERT, ("a", 3, b""))
        raise AssertionError("entry 3 is there")
    except errors.UniqueViolation:
        pass
    try:
        connection.execute("SELECT sum(sequence_number) FROM consensus")
        raise AssertionError("there is no sum")
    except errors.FeatureNotSupported:
        pass
    with connection.pipeline():
        reads = [connection.execute(SCAN, ("a", from_)) for from_ in range(10)]
        assert [len(read.fetchall()) for read in reads] == list(range(10, 0, -1))
    cas = """
        WITH expected AS (SELECT 1 FROM consensus WHERE shard = %(shard)s AND sequence_number = %(expected)s FOR KEY SHARE)
        INSERT INTO consensus SELECT %(shard)s, %(expected)s + 1, %(data)s FROM expected"""
    assert connection.execute(cas, {"shard": "a", "expected": 9, "data": b"ten"}).rowcount == 1
    assert connection.execute(cas, {"shard": "a", "expected": 20, "data": b"ten"}).rowcount == 0
    # executemany is one pipeline, and so one transaction.
    try:
        connection.cursor().executemany(INSERT, [("many", 0, b""), ("many", 0, b"")])
        raise AssertionError("the second row repeats the first")
    except errors.UniqueViolation:
        pass
    assert connection.execute(SCAN, ("many", 0)).fetchall() == []
    connection.cursor().executemany(INSERT, [("many", 0, b""), ("many", 1, b"")])
    with connection.transaction():
        connection.execute(INSERT, ("many", 2, b""))
        with connection.transaction(force_rollback=True):
            connection.execute(INSERT, ("many", 3, b""))
    assert connection.execute(SCAN, ("many", 0)).fetchall() == [(0, b""), (1, b""), (2, b"")]
print("as expected")
