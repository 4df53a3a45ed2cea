use headwater_node::memory::Memory;
use proptest::prelude::*;
use sqlparser::tokenizer::Tokenizer;

use super::*;

/// Every statement of `sql`, which has no long strings.
pub(crate) fn parse(sql: &str) -> Result<Vec<Statement>, SqlError> {
    let (mut script, account, mut statements) =
        (Script::new(sql), Memory::default().reserved_account(), Vec::new());
    while !script.rest.is_empty() {
        let tree = script.parse(Extent::of(script.rest.as_bytes()), None, &account)?;
        statements.extend(tree.map(|tree| *tree.statement));
    }
    Ok(statements)
}

const PIECES: [&str; 27] = [
    "'", "''", "\"", ";", " ", "\n", "\r", "\\", " E'", " U&'", " N'", " $$", " $a$", " $1 ", "a$", "é",
    " --", " /*", "*/ ", "(", ",", "a", " 1 ", " 1L1L ", "'a;'", " $a$;$a$", "\";\"",
];

proptest! {
    #![proptest_config(ProptestConfig::with_cases(3000))]

    /// The tokens, their locations and the ends of statements are those of the library's tokenizer.
    #[test]
    fn splitting_agrees_with_the_tokenizer(pieces in prop::collection::vec(prop::sample::select(&PIECES[..]), 0..10)) {
        let sql = pieces.concat();
        let Ok(mut expected) = Tokenizer::new(&PostgreSqlDialect {}, &sql).tokenize_with_location() else {
            return Ok(());
        };
        expected.retain(|token| !matches!(token.token, Token::Whitespace(_)));
        let (mut rest, mut location, mut found) = (&*sql, Location::new(1, 1), Vec::new());
        while !rest.is_empty() {
            let extent = Extent::of(rest.as_bytes());
            let tokens = Tokens::of(&rest[..extent.bytes], location, 0, |_| Ok(()), |error| error).unwrap();
            prop_assert!(tokens.list.len() <= extent.tokens);
            let semicolon = tokens.list.iter().position(|token| token.token == Token::SemiColon);
            prop_assert_eq!(semicolon, extent.is_terminated.then(|| tokens.list.len() - 1));
            (rest, location) = (&rest[extent.bytes..], tokens.end);
            found.extend(tokens.list);
        }
        prop_assert_eq!(found, expected);
    }
}

#[test]
fn numbers_without_spaces_between_them_count_as_tokens() {
    for number in ["1L", "1e1L", "1.e1L"] {
        assert!(Extent::of(number.repeat(100).as_bytes()).tokens >= 100, "{number}");
    }
}

#[test]
fn a_position_counts_the_characters_of_the_whole_query() {
    for sql in [
        "SELECT 'é\n'; /* é */ SELECT 'é' +",
        "SELECT 1;SELECT\n'é', 1 2",
        "SELECT 1; SELECT 'a', \"",
        "END; (",
    ] {
        let position = parse(sql).unwrap_err().position.unwrap();
        let is_at_end = sql.ends_with(['+', '(']);
        assert_eq!(position, sql.chars().count() as u64 + u64::from(is_at_end), "{sql}");
    }
}
