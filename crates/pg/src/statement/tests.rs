use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;

use super::term::Text;
use super::*;
use crate::error::sqlstate;
use crate::parse::parse;

/// What a statement asks for, however it is written: in capitals and small letters, with much space and little.
#[track_caller]
fn of(sql: &str) -> Statement {
    let written = |sql: &str| {
        let trees = parse(sql).unwrap_or_else(|error| panic!("{sql}: {error:?}"));
        let [tree] = &*trees else { panic!("{sql}: {} statements", trees.len()) };
        Statement::of(tree, &[]).unwrap_or_else(|error| panic!("{sql}: {error:?}"))
    };
    let found = written(sql);
    let spaced = sql.replace([' ', '\n'], " /* there */ \n\t ").replace('(', " ( ").replace(',', " , ");
    for other in [spaced, sql.split_whitespace().collect::<Vec<_>>().join(" ")] {
        assert_eq!(written(&other), found, "{other}");
    }
    if !sql.contains(['\'', '"']) {
        assert_eq!(written(&sql.to_uppercase()), found);
        assert_eq!(written(&sql.to_lowercase()), found);
    }
    found.0
}

#[track_caller]
fn refused(sql: &str) -> &'static str {
    let tree = parse(sql).unwrap_or_else(|error| panic!("{sql}: {error:?}")).remove(0);
    match Statement::of(&tree, &[]) {
        Ok(found) => panic!("{sql}: taken as {found:?}"),
        Err(error) => error.code,
    }
}

fn parameter(number: usize) -> term::Term {
    term::Term::Parameter(number - 1)
}

fn text(number: usize) -> Text {
    Text(parameter(number))
}

fn number(number: usize) -> term::Number {
    term::Number { term: parameter(number), plus: 0 }
}

fn consensus() -> TableName {
    TableName { schema: None, name: "consensus".into() }
}

fn read(sql: &str) -> Read {
    match of(sql) {
        Statement::Read(read) => read,
        other => panic!("{sql}: {other:?}"),
    }
}

#[test]
fn the_head_is_read() {
    let head = read(
        "SELECT sequence_number, data FROM consensus WHERE shard = $1 ORDER BY sequence_number DESC LIMIT 1",
    );
    assert_eq!((&head.table, &head.shard, head.order), (&consensus(), &text(1), Order::Descending));
    assert_eq!((head.range, head.limit), (Range::default(), Some(1.into())));
    let names: Vec<_> = head.outputs.iter().map(|output| &*output.name).collect();
    assert_eq!(names, ["sequence_number", "data"]);

    let max = of("SELECT max(sequence_number) FROM consensus WHERE shard = $1");
    assert_eq!(max, Statement::Max { table: consensus(), shard: text(1), name: "max".into() });
}

#[test]
fn entries_are_scanned_by_any_comparison() {
    let scan = read(
        "SELECT sequence_number, data FROM consensus
         WHERE shard = $1 AND sequence_number >= $2 ORDER BY sequence_number ASC LIMIT $3",
    );
    assert_eq!((scan.order, scan.limit), (Order::Ascending, Some(number(3))));
    assert_eq!(scan.range, Range { from: vec![number(2)], to: vec![] });

    let range = |condition: &str| read(&format!("SELECT * FROM c WHERE shard = 'a' AND {condition}")).range;
    let (from, to) = (vec![3.into()], vec![5.into()]);
    assert_eq!(range("(sequence_number BETWEEN 3 AND 5)"), Range { from: from.clone(), to: to.clone() });
    assert_eq!(range("3 <= sequence_number AND 5 >= sequence_number"), Range { from, to });
    let one_off = Range { from: vec![number(1).plus(1)], to: vec![number(2).plus(-1)] };
    assert_eq!(range("sequence_number > $1 AND sequence_number < $2"), one_off);
    assert_eq!(
        range("sequence_number = $1 + 1"),
        Range { from: vec![number(1).plus(1)], to: vec![number(1).plus(1)] }
    );
}

fn append(sql: &str) -> Append {
    match of(sql) {
        Statement::Append(append) => append,
        other => panic!("{sql}: {other:?}"),
    }
}

#[test]
fn an_entry_follows_one_that_is_there() {
    let cas = append(
        "WITH expected_row AS (
             SELECT sequence_number FROM consensus WHERE shard = $1 AND sequence_number = $4 FOR KEY SHARE
         )
         INSERT INTO consensus (shard, sequence_number, data) SELECT $1, $2, $3 FROM expected_row",
    );
    let row = Row { shard: text(1), seqno: number(2), data: parameter(3) };
    assert_eq!((&cas.rows, cas.passes_over), (&vec![row], false));
    assert_eq!(cas.guard, Guard::Entry(text(1), number(4)));

    let counted = append(
        "WITH e AS (SELECT 1 FROM consensus WHERE shard = $1 AND sequence_number = $2 FOR KEY SHARE)
         INSERT INTO consensus (shard, sequence_number, data) SELECT $1, $2 + 1, $3 FROM e",
    );
    assert_eq!(
        (&counted.rows[0].seqno, counted.guard),
        (&number(2).plus(1), Guard::Entry(text(1), number(2)))
    );
}

#[test]
fn an_entry_follows_the_head() {
    for sql in [
        "INSERT INTO consensus (shard, sequence_number, data) SELECT $1, $2, $3
         WHERE (SELECT sequence_number FROM consensus WHERE shard = $1 ORDER BY sequence_number DESC LIMIT 1) = $4",
        "INSERT INTO consensus SELECT $1, $2, $3 WHERE $4 = (SELECT max(sequence_number) FROM consensus WHERE shard = $1)",
        "WITH last AS (
             SELECT sequence_number FROM consensus WHERE shard = $1 ORDER BY sequence_number DESC LIMIT 1 FOR UPDATE
         )
         INSERT INTO consensus SELECT $1, $2, $3 FROM last WHERE last.sequence_number = $4",
    ] {
        let cas = append(sql);
        assert_eq!(cas.guard, Guard::Head(text(1), number(4)), "{sql}");
        assert_eq!(cas.rows, [Row { shard: text(1), seqno: number(2), data: parameter(3) }], "{sql}");
    }
}

#[test]
fn a_first_entry_comes_with_a_marker_or_without() {
    let marked =
        append("INSERT INTO consensus (shard, sequence_number, data) VALUES ($1, -1, ''), ($1, 0, $2)");
    assert_eq!((marked.rows.len(), &marked.guard), (2, &Guard::None));
    assert_eq!(marked.rows[0].seqno, (-1).into());

    let guarded = append(
        "INSERT INTO consensus (shard, sequence_number, data) SELECT v.shard, v.sequence_number, v.data
         FROM (VALUES ($1::text, -1::bigint, ''::bytea), ($1::text, $2::bigint, $3::bytea))
             AS v (shard, sequence_number, data)
         WHERE NOT EXISTS (SELECT * FROM consensus WHERE shard = $1)",
    );
    assert_eq!((guarded.rows.len(), guarded.guard), (2, Guard::Empty(text(1))));
    assert_eq!(guarded.rows[1], Row { shard: text(1), seqno: number(2), data: parameter(3) });

    let plain = append(
        "INSERT INTO consensus SELECT $1, 0, $2 WHERE NOT EXISTS (SELECT * FROM consensus WHERE shard = $1)
         ON CONFLICT DO NOTHING",
    );
    assert_eq!((plain.rows.len(), plain.guard, plain.passes_over), (1, Guard::Empty(text(1)), true));
}

#[test]
fn columns_are_taken_by_name() {
    let row = Row { shard: text(1), seqno: number(2), data: parameter(3) };
    assert_eq!(
        append("INSERT INTO consensus (data, shard, sequence_number) VALUES ($3, $1, $2)").rows,
        [row]
    );
}

#[test]
fn the_oldest_entries_are_removed_if_one_stays() {
    for lowest in ["", "sequence_number >= 0 AND"] {
        let truncate = of(&format!(
            "DELETE FROM consensus WHERE shard = $1 AND {lowest} sequence_number < $2
             AND EXISTS (SELECT * FROM consensus WHERE shard = $1 AND sequence_number >= $2)"
        ));
        let Statement::Truncate(truncate) = truncate else { panic!("{truncate:?}") };
        assert_eq!((truncate.shard, truncate.range.to), (text(1), vec![number(2).plus(-1)]));
        assert_eq!(truncate.stays, (text(1), number(2)));
    }
}

/// Each has something that would make another statement of it if it were passed over.
#[test]
fn near_misses_are_refused() {
    for sql in [
        "SELECT * FROM consensus",
        "SELECT * FROM consensus WHERE shard = 'a' OR sequence_number = 1",
        "SELECT * FROM consensus WHERE shard = 'a' AND data = ''",
        "SELECT * FROM consensus WHERE shard = 'a' AND shard = 'b'",
        "SELECT * FROM consensus WHERE shard > 'a'",
        "SELECT * FROM consensus WHERE shard = 'a' AND sequence_number NOT BETWEEN 1 AND 2",
        "SELECT * FROM consensus WHERE shard = 'a' LIMIT 1 OFFSET 1",
        "SELECT * FROM consensus WHERE shard = 'a' ORDER BY data",
        "SELECT data, data FROM consensus WHERE shard = 'a'",
        "SELECT shard FROM consensus WHERE shard = 'a' GROUP BY shard",
        "SELECT * FROM consensus TABLESAMPLE BERNOULLI (1) WHERE shard = 'a'",
        "SELECT DISTINCT data FROM consensus",
        "SELECT DISTINCT shard FROM consensus LIMIT 1",
        "SELECT max(sequence_number) FROM consensus",
        "SELECT count(*) FROM consensus WHERE shard = 'a'",
        "SELECT max(sequence_number) FILTER (WHERE true) FROM consensus WHERE shard = 'a'",
        "SELECT a.data FROM consensus a, consensus b WHERE a.shard = 'a'",
        "INSERT INTO consensus VALUES ($1, $2, $3) RETURNING data",
        "INSERT INTO consensus VALUES ($1, $2, $3) ON CONFLICT (shard, sequence_number) DO UPDATE SET data = $3",
        "INSERT INTO consensus SELECT $1, $2, $3 WHERE EXISTS (SELECT * FROM consensus WHERE shard = $1)",
        "INSERT INTO consensus SELECT $1, $2, $3 WHERE NOT EXISTS (SELECT * FROM other WHERE shard = $1)",
        "INSERT INTO consensus SELECT $1, $2, $3 WHERE NOT EXISTS (SELECT * FROM consensus WHERE shard = $1 AND sequence_number > 1)",
        "INSERT INTO consensus SELECT $1, $2, $3 WHERE (SELECT sequence_number FROM consensus WHERE shard = $1 ORDER BY sequence_number LIMIT 1) = $4",
        "INSERT INTO consensus SELECT $1, $2, $3 WHERE (SELECT sequence_number FROM consensus WHERE shard = $1 ORDER BY sequence_number DESC LIMIT 1) > $4",
        "WITH e AS (SELECT * FROM consensus WHERE shard = $1 AND sequence_number >= $4) INSERT INTO consensus SELECT $1, $2, $3 FROM e",
        "WITH e AS (SELECT * FROM consensus WHERE shard = $1 AND sequence_number = $4) INSERT INTO consensus SELECT $1, $2, $3",
        "DELETE FROM consensus",
        "DELETE FROM consensus WHERE shard = 'a'",
        "DELETE FROM consensus WHERE shard = 'a' AND sequence_number < 3",
        "DELETE FROM consensus WHERE shard = 'a' AND sequence_number < 3 AND EXISTS (SELECT * FROM other WHERE shard = 'a' AND sequence_number >= 3)",
        "UPDATE consensus SET data = ''",
        "TRUNCATE consensus",
        "CREATE TABLE t (id bigint PRIMARY KEY)",
        "CREATE TABLE t (shard text, sequence_number bigint, data bytea)",
        "SAVEPOINT s",
        "ROLLBACK TO s",
        "SET LOCAL statement_timeout = 1",
    ] {
        assert_eq!(refused(sql), sqlstate::NOT_SUPPORTED, "{sql}");
    }
}

#[test]
fn parameters_have_the_kind_of_their_place() {
    let of = |sql: &str, declared: &[u32]| Statement::of(&parse(sql).unwrap()[0], declared);
    let sql = "INSERT INTO consensus VALUES ($1, $2, $3)";
    let kinds = Ok(vec![Kind::Text, Kind::Number, Kind::Data]);
    assert_eq!(of(sql, &[]).map(|(_, kinds)| kinds), kinds);
    // varchar, integer, none
    assert_eq!(of(sql, &[1043, 23, 0]).map(|(_, kinds)| kinds), kinds);
    assert_eq!(of(sql, &[25, 25]).unwrap_err().code, sqlstate::WRONG_TYPE);
    assert_eq!(
        of("INSERT INTO consensus VALUES ($1, $1, '')", &[]).unwrap_err().code,
        sqlstate::AMBIGUOUS_PARAMETER
    );
    assert_eq!(of("SELECT * FROM consensus WHERE shard = $2", &[]).unwrap_err().code, "42P18");
}

#[test]
fn what_is_no_sql_says_where() {
    let error =
        parse("SELECT 1;\nALTER TABLE consensus CONFIGURE ZONE USING gc.ttlseconds = 600").unwrap_err();
    assert_eq!((error.code, error.position), (sqlstate::SYNTAX, Some(33)));
    assert_eq!(parse("SELECT '").unwrap_err().code, sqlstate::SYNTAX);
    assert_eq!(parse("SELECT '\u{fffd}'").unwrap_err().code, sqlstate::BAD_ENCODING);
}

/// Whatever tree a client sends, there is room on a session's stack to look at it and to drop it.
#[test]
fn no_tree_is_too_deep_to_be_refused() {
    // Half of what a session's thread has.
    const STACK_BYTES: usize = 4 << 20;
    let chains = [
        "+ 1 ",
        "AND 1 ",
        ":: int ",
        "IS NULL ",
        "! ",
        "ISNULL ",
        "[1] ",
        "UNION SELECT 1 ",
        ". a ",
        "COLLATE c ",
        "( ",
        "NOT ",
        ", 1 ",
        "; SELECT 1 ",
    ];
    let refuse = move || {
        for link in chains {
            for links in [10, 16, 40, 60, 90, 190, 100_000] {
                let (before, after) = if "( NOT ".contains(link) { (link, "") } else { ("", link) };
                let sql = format!("SELECT {}1 {}", before.repeat(links), after.repeat(links));
                if let Ok(trees) = parse(&sql) {
                    trees.iter().for_each(|tree| drop(Statement::of(tree, &[])));
                }
            }
        }
    };
    std::thread::Builder::new().stack_size(STACK_BYTES).spawn(refuse).unwrap().join().unwrap();
    assert_eq!(parse(&"(".repeat(900)).unwrap_err().code, sqlstate::TOO_COMPLEX);
    assert_eq!(parse(&"a ".repeat(200_000)).unwrap_err().code, sqlstate::TOO_COMPLEX);
}

/// Pieces of which statements are made that are taken, or nearly.
const PIECES: [&str; 44] = [
    "SELECT",
    "INSERT INTO",
    "DELETE FROM",
    "WITH",
    "e",
    "AS",
    "(",
    ")",
    "VALUES",
    "FROM",
    "WHERE",
    "NOT",
    "EXISTS",
    "AND",
    "consensus",
    "shard",
    "sequence_number",
    "data",
    "*",
    ",",
    "=",
    "<",
    ">=",
    "+",
    "-",
    "1",
    "-1",
    "$1",
    "$2",
    "$3",
    "'a'",
    "''",
    "NULL",
    "::text",
    "::bigint",
    "ORDER BY",
    "DESC",
    "LIMIT",
    "max",
    "DISTINCT",
    "BETWEEN",
    "FOR KEY SHARE",
    "ON CONFLICT DO NOTHING",
    ".",
];

proptest! {
    #[test]
    fn any_sequence_of_words_is_taken_or_refused(words in vec(select(&PIECES[..]), 0..40)) {
        if let Ok(trees) = parse(&words.join(" ")) {
            trees.iter().for_each(|tree| drop(Statement::of(tree, &[])));
        }
    }
}
