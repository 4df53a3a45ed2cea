-- A table, as its first client makes it.
CREATE TABLE IF NOT EXISTS log (shard text NOT NULL, sequence_number bigint NOT NULL, data bytea NOT NULL, PRIMARY KEY (shard, sequence_number));
create table if not exists LOG (shard text, sequence_number bigint, data bytea, primary key (shard, sequence_number));
CREATE TABLE log (shard text NOT NULL, sequence_number bigint NOT NULL, data bytea NOT NULL, PRIMARY KEY(shard, sequence_number));
CREATE TABLE log2 (shard text NOT NULL, sequence_number bigint NOT NULL, data bytea NOT NULL, PRIMARY KEY(shard, sequence_number)) WITH (sql_stats_automatic_collection_enabled = false);
CREATE SCHEMA IF NOT EXISTS here; ALTER TABLE log CONFIGURE ZONE USING gc.ttlseconds = 600;
CREATE SCHEMA here;
CREATE SCHEMA IF NOT EXISTS here AUTHORIZATION "postgres";
CREATE SCHEMA here;
SELECT DISTINCT shard FROM here.log;
CREATE TABLE nowhere.log (shard text, sequence_number bigint, data bytea, PRIMARY KEY (shard, sequence_number));

-- The first write.
SELECT sequence_number, data FROM log WHERE shard = 'a' ORDER BY sequence_number DESC LIMIT 1;
SELECT max(sequence_number) FROM log WHERE shard = 'a';
INSERT INTO log (shard, sequence_number, data) VALUES ('a', -1, ''), ('a', 0, 'one');
INSERT INTO log (shard, sequence_number, data) VALUES ('a', -1, ''), ('a', 0, 'one');
-- with: a | 0 | \x6f6e65
INSERT INTO log (shard, sequence_number, data) SELECT v.shard, v.sequence_number, v.data FROM (VALUES ($1::text, -1::bigint, ''::bytea), ($1::text, $2::bigint, $3::bytea)) AS v (shard, sequence_number, data) WHERE NOT EXISTS (SELECT * FROM log WHERE shard = $1);
-- with: b | 7 | \x6f6e65
INSERT INTO log (shard, sequence_number, data) SELECT v.shard, v.sequence_number, v.data FROM (VALUES ($1::text, -1::bigint, ''::bytea), ($1::text, $2::bigint, $3::bytea)) AS v (shard, sequence_number, data) WHERE NOT EXISTS (SELECT * FROM log WHERE shard = $1);
-- with: b | 7 | \x6f6e65
INSERT INTO log SELECT $1, $2, $3 WHERE NOT EXISTS (SELECT * FROM log WHERE shard = $1) ON CONFLICT DO NOTHING;
-- with: c | 0 | three
INSERT INTO log SELECT $1, $2, $3 WHERE NOT EXISTS (SELECT * FROM log WHERE shard = $1) ON CONFLICT DO NOTHING;
INSERT INTO log VALUES ('d', 0, 'first');

-- A write that follows one.
-- with: a | 1 | two | 0
WITH expected_row AS (SELECT sequence_number FROM log WHERE shard = $1 AND sequence_number = $4 FOR KEY SHARE) INSERT INTO log (shard, sequence_number, data) SELECT $1, $2, $3 FROM expected_row;
-- with: a | 1 | two | 0
WITH expected_row AS (SELECT sequence_number FROM log WHERE shard = $1 AND sequence_number = $4 FOR KEY SHARE) INSERT INTO log (shard, sequence_number, data) SELECT $1, $2, $3 FROM expected_row;
-- with: a | 8 | two | 7
WITH expected_row AS (SELECT sequence_number FROM log WHERE shard = $1 AND sequence_number = $4 FOR KEY SHARE) INSERT INTO log (shard, sequence_number, data) SELECT $1, $2, $3 FROM expected_row;
-- with: none | 8 | two | 7
WITH expected_row AS (SELECT sequence_number FROM log WHERE shard = $1 AND sequence_number = $4 FOR KEY SHARE) INSERT INTO log (shard, sequence_number, data) SELECT $1, $2, $3 FROM expected_row;
-- with: a | 2 | three | 1
INSERT INTO log (shard, sequence_number, data) SELECT $1, $2, $3 WHERE (SELECT sequence_number FROM log WHERE shard = $1 ORDER BY sequence_number DESC LIMIT 1) = $4;
-- with: a | 2 | three | 1
INSERT INTO log (shard, sequence_number, data) SELECT $1, $2, $3 WHERE (SELECT sequence_number FROM log WHERE shard = $1 ORDER BY sequence_number DESC LIMIT 1) = $4;
insert into log values ('a', 3, '\x00ff');
insert into log values ('a', 3, '\x00ff');
insert into log values ('a', 3, '\x00ff') on conflict do nothing;
insert into log values ('a', 4, E'a\\\\b');
-- differs: PostgreSQL leaves a hole; Headwater has none.
insert into log values ('a', 9, '');
-- differs: so only PostgreSQL has this row.
DELETE FROM log WHERE shard = 'a' AND sequence_number = 9;
insert into log values ('a', 5, null);
insert into log values ('a', 'x', '');
insert into log values ('a', 5, '\x0');
insert into log values ('a', 5);

-- Reads.
-- with: a | 0 | 100
SELECT sequence_number, data FROM log WHERE shard = $1 AND sequence_number >= $2 ORDER BY sequence_number ASC LIMIT $3;
-- with: a | 2 | 1
SELECT sequence_number, data FROM log WHERE shard = $1 AND sequence_number >= $2 ORDER BY sequence_number ASC LIMIT $3;
-- with: a
SELECT sequence_number, data FROM log WHERE shard = $1 ORDER BY sequence_number DESC LIMIT 1;
SELECT * FROM log WHERE shard = 'a' AND sequence_number >= 0 ORDER BY sequence_number;
SELECT data AS d, l.shard FROM log l WHERE l.shard = 'a' AND sequence_number BETWEEN 1 AND 2 ORDER BY l.sequence_number DESC;
SELECT sequence_number FROM log WHERE shard = 'a' AND sequence_number > 1 AND 4 > sequence_number ORDER BY shard, sequence_number DESC LIMIT 2;
SELECT sequence_number FROM log WHERE shard = 'a' AND sequence_number = 2 + 1;
SELECT max(sequence_number) FROM log WHERE shard = 'a';
SELECT max(sequence_number) AS head FROM log WHERE shard = 'a';
SELECT DISTINCT shard FROM log ORDER BY shard;
SELECT shard FROM log WHERE shard = NULL;
SELECT shard FROM log WHERE shard = 'a' LIMIT 0;
SELECT shard FROM log WHERE shard = 'a' LIMIT -1;
SELECT shard FROM log WHERE shard = '';
SELECT nothing FROM log WHERE shard = 'a';
SELECT * FROM nothing WHERE shard = 'a';
SELECT sequence_number FROM log WHERE shard = 'a' ORDER BY sequence_number LIMIT 1;
SET bytea_output = 'escape'; SELECT data FROM log WHERE shard = 'a' AND sequence_number > 2; RESET bytea_output;

-- Truncation.
-- with: a | 2
DELETE FROM log WHERE shard = $1 AND sequence_number >= 0 AND sequence_number < $2 AND EXISTS (SELECT * FROM log WHERE shard = $1 AND sequence_number >= $2);
-- with: a | 2
DELETE FROM log WHERE shard = $1 AND sequence_number >= 0 AND sequence_number < $2 AND EXISTS (SELECT * FROM log WHERE shard = $1 AND sequence_number >= $2);
-- with: a | 100
DELETE FROM log WHERE shard = $1 AND sequence_number >= 0 AND sequence_number < $2 AND EXISTS (SELECT * FROM log WHERE shard = $1 AND sequence_number >= $2);
-- with: none | 1
DELETE FROM log WHERE shard = $1 AND sequence_number >= 0 AND sequence_number < $2 AND EXISTS (SELECT * FROM log WHERE shard = $1 AND sequence_number >= $2);
SELECT sequence_number FROM log WHERE shard = 'a' AND sequence_number = 0;
SELECT sequence_number FROM log WHERE shard = 'a' AND sequence_number BETWEEN 0 AND 2;
-- What follows an entry that was removed is not written again.
-- with: a | 1 | two | 0
WITH expected_row AS (SELECT sequence_number FROM log WHERE shard = $1 AND sequence_number = $4 FOR KEY SHARE) INSERT INTO log (shard, sequence_number, data) SELECT $1, $2, $3 FROM expected_row;
INSERT INTO log (shard, sequence_number, data) VALUES ('a', -1, ''), ('a', 0, 'one');
SELECT sequence_number FROM log WHERE shard = 'a' AND sequence_number >= 0 ORDER BY sequence_number;

-- Transactions.
START TRANSACTION;
SELECT max(sequence_number) FROM log WHERE shard = 'e';
INSERT INTO log (shard, sequence_number, data) VALUES ('e', -1, ''), ('e', 0, 'one');
COMMIT;
BEGIN; SELECT max(sequence_number) FROM log WHERE shard = 'e';
INSERT INTO log (shard, sequence_number, data) VALUES ('e', -1, ''), ('e', 0, 'one');
SELECT 1;
ROLLBACK;
BEGIN ISOLATION LEVEL SERIALIZABLE;
nonsense;
COMMIT;
COMMIT;
ROLLBACK;
BEGIN; BEGIN; COMMIT;
SET SESSION CHARACTERISTICS AS TRANSACTION ISOLATION LEVEL SERIALIZABLE;
SET SESSION CHARACTERISTICS AS TRANSACTION ISOLATION LEVEL READ COMMITTED;
BEGIN; INSERT INTO log VALUES ('e', 1, 'discarded');
ROLLBACK;
SELECT sequence_number FROM log WHERE shard = 'e' AND sequence_number >= 1;
BEGIN READ ONLY; SHOW transaction_read_only; INSERT INTO log VALUES ('e', 2, '');
ROLLBACK;
SET SESSION CHARACTERISTICS AS TRANSACTION READ ONLY;
INSERT INTO log VALUES ('e', 2, '');
CREATE TABLE IF NOT EXISTS log (shard text NOT NULL, sequence_number bigint NOT NULL, data bytea NOT NULL, PRIMARY KEY (shard, sequence_number));
SET default_transaction_read_only = off; SHOW default_transaction_read_only;

-- Buffered writes, and savepoints.
CREATE TABLE t ("Key" text, n bigint, "the data" bytea, PRIMARY KEY ("Key", n));
INSERT INTO t VALUES ('b', 1, 'b1'), ('a', -1, ''), ('a', 5, 'a5'), ('b', 0, 'b0'), ('a', 6, 'a6'), ('a_b', 0, '') RETURNING n, "Key" AS k;
INSERT INTO t VALUES ('c', 0, ''); INSERT INTO t VALUES ('c', 0, '');
INSERT INTO t VALUES ('c', 0, ''); ROLLBACK;
INSERT INTO t VALUES ('c', 0, ''); COMMIT; INSERT INTO t VALUES ('c', 1, ''); SELECT nothing FROM t;
BEGIN; INSERT INTO t VALUES ('a', 7, 'a7'), ('d', 0, 'd0'); DELETE FROM t WHERE "Key" = 'a' AND n BETWEEN 0 AND 5 RETURNING *;
SELECT * FROM t ORDER BY 1, 2 DESC;
SAVEPOINT s; DELETE FROM t WHERE "Key" LIKE 'a%'; SAVEPOINT s; DROP TABLE t;
SELECT * FROM t;
SELECT 1;
RELEASE s;
ROLLBACK TO s; SELECT count(*) FROM t; RELEASE s; ROLLBACK TO SAVEPOINT s; SELECT count(*) FROM t;
ROLLBACK TO nothing;
ROLLBACK TO s; COMMIT;
SAVEPOINT s;
SELECT 1; SAVEPOINT s;
BEGIN; CREATE SCHEMA gone; CREATE TABLE gone.t (a text, b bigint, c bytea, PRIMARY KEY (a, b)); INSERT INTO gone.t VALUES ('a', 0, ''); SELECT * FROM gone.t; ROLLBACK;
SELECT * FROM gone.t;
BEGIN; CREATE DATABASE d;
ROLLBACK;

-- Whole tables, aggregates and ordering.
SELECT * FROM t ORDER BY "Key" DESC, n;
SELECT count(*), min(n), max(n), min("Key"), max("Key"), count(DISTINCT "Key") FROM t;
SELECT "Key", count(*) AS rows, min(n), coalesce(max(n), -1) + 1 FROM t GROUP BY "Key" ORDER BY rows DESC, 1 LIMIT 3;
SELECT count(*), min(n), coalesce(max(n), -1) FROM t WHERE "Key" = 'none';
SELECT "Key" FROM t WHERE n > 0 GROUP BY 1 ORDER BY 1;
SELECT DISTINCT "Key" FROM t WHERE "Key" LIKE 'a\_%';
-- with: a% | 7
SELECT t.*, 1 FROM t WHERE "Key" LIKE $1 AND n < $2 ORDER BY n;
SELECT "Key" AS n, n AS "Key" FROM t ORDER BY "Key", n;
SELECT "the data" AS n FROM t WHERE "Key" = 'b' ORDER BY t.n DESC;
SELECT -n AS n FROM t WHERE "Key" = 'b' ORDER BY n LIMIT 1;
SELECT "Key" AS x, n AS x FROM t ORDER BY x;
SELECT n FROM t ORDER BY 2;
SELECT n, count(*) FROM t;
SELECT key FROM t;
INSERT INTO t VALUES ('b', 1, ''), ('b', 2, '') ON CONFLICT (n, "Key") DO NOTHING RETURNING n;
INSERT INTO t VALUES ('b', 2, '') ON CONFLICT ON CONSTRAINT t_pkey DO NOTHING;
INSERT INTO t VALUES ('b', 3, '') ON CONFLICT ("Key") DO NOTHING;
INSERT INTO t VALUES ('b', 3, '') ON CONFLICT (nothing) DO NOTHING;
INSERT INTO t VALUES ('b', 3, '') ON CONFLICT ON CONSTRAINT nothing DO NOTHING;
-- differs: no transaction holds a lock.
SELECT n FROM t WHERE "Key" = 'c' FOR UPDATE NOWAIT;
-- differs: no transaction holds a lock.
SELECT n FROM t WHERE "Key" = 'c' FOR UPDATE SKIP LOCKED;
COPY (SELECT * FROM t ORDER BY 1, 2) TO STDOUT;
DELETE FROM t WHERE "Key" = 'a' AND n < 7;
DELETE FROM t WHERE "Key" = 'b' AND n <= 100;
INSERT INTO t VALUES ('b', 3, 'again');
SELECT * FROM t ORDER BY 1, 2;
DROP TABLE t; CREATE TABLE t (a text, b bigint, c bytea, PRIMARY KEY (a, b)); INSERT INTO t VALUES ('b', 0, '');
SELECT * FROM t;

-- Lists and ranges of shards.
INSERT INTO t VALUES ('a', -1, ''), ('a', 0, ''), ('a b', 0, ''), ('NULL', 0, ''), ('{"x",\}', 0, ''), ('c', -1, ''), ('é', 0, '');
SELECT a, b FROM t WHERE a IN ('c', 'a', NULL, 'none', '', 'a') ORDER BY 1, 2;
SELECT a, b FROM t WHERE a IN ('c', 'a', 'b', 'a b') AND a > 'a' AND a LIKE '_' AND b >= 0;
SELECT count(*) FROM t WHERE a = ANY(ARRAY[]::text[]);
-- with: { a b , null, "{\"x\",\\}" ,\c,""}
SELECT a FROM t WHERE a = ANY($1) ORDER BY 1 DESC;
-- with: {"NULL",é}
SELECT a FROM t WHERE a = ANY($1::text[]) ORDER BY 1;
-- with: NULL
SELECT a FROM t WHERE a = ANY($1);
SELECT a FROM t WHERE a = ANY('{ }');
SELECT a FROM t WHERE a = ANY('a');
SELECT a FROM t WHERE a = ANY('{a,}');
SELECT a FROM t WHERE a = ANY('{,a}');
SELECT a FROM t WHERE a = ANY('{"a}');
SELECT a FROM t WHERE a = ANY('{"a"b}');
SELECT a FROM t WHERE a = ANY('{a\}');
-- differs: an array has one dimension.
SELECT a FROM t WHERE a = ANY('{{a},{b}}');
-- with: a | 3
SELECT DISTINCT a FROM t WHERE a > $1 ORDER BY a LIMIT $2;
SELECT a, b FROM t WHERE a BETWEEN 'a' AND 'c' ORDER BY 1, 2;
SELECT a FROM t WHERE 'c' > a AND a <= 'é' AND a > 'a' AND a >= '' ORDER BY 1 DESC;
SELECT a FROM t WHERE a > 'a' AND a LIKE 'a%';
SELECT a FROM t WHERE a >= 'é';
SELECT a FROM t WHERE a > 'c' AND a < 'a';
SELECT a FROM t WHERE a < NULL;
DELETE FROM t WHERE a IN ('a', 'a', 'c'); DELETE FROM t WHERE a > 'b'; SELECT a FROM t ORDER BY 1;

-- Options that spell out a default.
SELECT a FROM t WHERE a LIKE 'a\ %' ESCAPE '\' LIMIT ALL OFFSET 0;
COPY (SELECT * FROM t ORDER BY 1) TO STDOUT WITH DELIMITER AS E'\t' NULL AS '\N';
COPY (SELECT * FROM t ORDER BY 1) TO STDOUT (FORMAT 'text', ENCODING 'utf-8', FREEZE false, HEADER false);
CREATE TABLE spelled (a text, b bigint, c bytea, PRIMARY KEY (a, b) NOT DEFERRABLE INITIALLY IMMEDIATE);
SET default_tablespace = ''; SET default_table_access_method = heap;
SET default_tablespace = 'other';
BEGIN ISOLATION LEVEL SERIALIZABLE, READ ONLY, DEFERRABLE; SHOW transaction_deferrable; SHOW transaction_read_only; COMMIT AND NO CHAIN;
SET SESSION CHARACTERISTICS AS TRANSACTION DEFERRABLE;
SHOW transaction_deferrable;
START TRANSACTION NOT DEFERRABLE, ISOLATION LEVEL REPEATABLE READ READ WRITE; SHOW transaction_deferrable; SHOW transaction_isolation;
SELECT 1; SET TRANSACTION DEFERRABLE;
ROLLBACK; SET default_transaction_deferrable TO DEFAULT;
BEGIN READ DEFERRABLE ONLY;
BEGIN DEFERRABLE,;

-- An oracle table.
CREATE TABLE o (timeline text NOT NULL, read_ts DECIMAL(20,0) NOT NULL, write_ts DECIMAL(20,0) NOT NULL, PRIMARY KEY(timeline));
-- with: a | 18446744073709551615 | 10000
INSERT INTO o VALUES ($1, $2, $3) ON CONFLICT (timeline) DO NOTHING RETURNING *;
INSERT INTO o VALUES ('a', 0, 0);
-- with: a | 7
UPDATE o SET write_ts = GREATEST(write_ts+1, $2), read_ts = write_ts - 20000 WHERE timeline = $1 RETURNING *;
UPDATE o SET write_ts = 99999999999999999999 + 1;
UPDATE o SET write_ts = NULL;
UPDATE o SET write_ts = 0 WHERE timeline = 'none';
BEGIN; DELETE FROM o; INSERT INTO o VALUES ('a', 1, 2), ('b', 4, 3); UPDATE o SET read_ts = read_ts + 1; COMMIT;
SELECT timeline, GREATEST(read_ts, write_ts) as ts FROM o ORDER BY ts DESC;
UPDATE o SET read_ts = read_ts + 1 WHERE timeline IN ('b', 'none', 'b') RETURNING *;

-- Settings in transactions.
BEGIN; SET application_name = 'a'; SAVEPOINT s; SET application_name = 'b'; ROLLBACK TO s; SHOW application_name; ROLLBACK; SHOW application_name;
BEGIN; SET application_name = 'a'; SET LOCAL application_name = 'b'; SHOW application_name; COMMIT; SHOW application_name;
SET LOCAL application_name = 'c';
SET application_name = 'c'; SELECT nothing FROM t;
SHOW application_name;
BEGIN ISOLATION LEVEL REPEATABLE READ; SHOW transaction_isolation; SELECT 1; SET TRANSACTION ISOLATION LEVEL SERIALIZABLE;
ROLLBACK;
SET TRANSACTION READ ONLY;
BEGIN READ ONLY; SELECT 1; SET TRANSACTION READ WRITE;
ROLLBACK;
SELECT pg_catalog.set_config('client_min_messages', 'error', false); COMMIT; RESET client_min_messages;

-- Sessions.
SELECT 1;
SELECT 1 AS one, 'a';
SELECT 1; SELECT 2;
;
SELECT current_schema();
SHOW search_path;
SHOW transaction_isolation;
SHOW TRANSACTION ISOLATION LEVEL;
SHOW standard_conforming_strings;
SHOW server_encoding;
SHOW nothing;
SET nothing = 1;
SET application_name TO 'test'; SHOW application_name;
SET search_path = here, public; SHOW search_path;
SELECT DISTINCT shard FROM log ORDER BY shard;
SET search_path TO "Here", 'a, b', There; SHOW search_path;
RESET search_path;
SELECT pg_advisory_unlock_all(); CLOSE ALL; UNLISTEN *; RESET ALL;
SET TIME ZONE 'UTC';
SET client_encoding = 'nonsense';
DEALLOCATE nothing;
DEALLOCATE ALL;
SELECT pg_is_in_recovery();
SHOW transaction_read_only;
DISCARD ALL;
DROP TABLE IF EXISTS nothing;
DROP TABLE nothing;
DROP TABLE log;
CREATE TABLE here.empty (shard text NOT NULL, sequence_number bigint NOT NULL, data bytea NOT NULL, PRIMARY KEY (shard, sequence_number)); DROP TABLE here.empty;
SELECT DISTINCT shard FROM here.empty;
-- differs: the rest of SQL is PostgreSQL's.
SELECT count(*) FROM pg_catalog.pg_class WHERE false;
