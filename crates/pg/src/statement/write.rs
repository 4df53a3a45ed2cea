//! Matches `DELETE`, `UPDATE` and `COPY`.

use sqlparser::ast::{self, AssignmentTarget, CopyLegacyOption, CopyOption, CopySource, CopyTarget, Expr};

use super::parameters::Parameters;
use super::source::{Source, check_write_filter, folded, hidden_in_write, simple_name};
use super::types::{Access, Delete, Grouping, Order, Select, Update};
use super::{Target, bind, guard, plain, select};
use crate::error::{SqlError, sqlstate};
use crate::filter::Filter;
use crate::hidden::is_hidden;
use crate::scalar::Scalar;
use crate::settings::encoding;
use crate::table::{KEY, Shape};
use crate::value::Kind;

pub(super) fn delete(
    tree: &ast::Delete,
    target: Target,
    parameters: &mut Parameters,
) -> Result<Delete, SqlError> {
    let source = Source::of(plain::delete(tree)?, target)?;
    let (filter, rest) = source.filter(tree.selection.as_ref(), parameters)?;
    check_write_filter(&filter)?;
    let exists = match &*rest {
        [] => None,
        [Expr::Exists { subquery, negated: false }] if filter.key.is_some() => {
            Some(guard::existence(subquery, target, parameters)?)
        }
        [.., other] => return Err(plain::unknown(other)),
    };
    Ok(Delete {
        filter,
        exists,
        returning: select::returning(tree.returning.as_deref(), &source, parameters)?,
    })
}

pub(super) fn update(
    tree: &ast::Update,
    target: Target,
    parameters: &mut Parameters,
) -> Result<Update, SqlError> {
    if target.table.shape == Shape::Log {
        return Err(SqlError::unsupported("the entries of a log table cannot be updated"));
    }
    let source = Source::of(plain::update(tree)?, target)?;
    let filter = source.exact_filter(tree.selection.as_ref(), parameters)?;
    check_write_filter(&filter)?;
    let mut assignments: Vec<(usize, Scalar)> = Vec::new();
    for assignment in &tree.assignments {
        let AssignmentTarget::ColumnName(name) = &assignment.target else {
            return Err(plain::unknown(assignment));
        };
        let column = source.named(&simple_name(name)?)?;
        source.check_writable(&[column])?;
        if column == KEY {
            return Err(SqlError::unsupported("the primary key cannot be updated"));
        } else if assignments.iter().any(|(assigned, _)| *assigned == column) {
            return Err(SqlError::new(
                sqlstate::SYNTAX,
                format!("multiple assignments to same column {name}"),
            ));
        }
        let value = bind::scalar(&assignment.value, Kind::Decimal, Some(&source), parameters)?;
        if value.uses(select::is_aggregate) {
            return Err(SqlError::new(sqlstate::GROUPING, "aggregate functions are not allowed in UPDATE"));
        } else if value.uses(is_hidden) {
            return Err(hidden_in_write());
        }
        assignments.push((column, value));
    }
    Ok(Update {
        filter,
        assignments,
        returning: select::returning(tree.returning.as_deref(), &source, parameters)?,
    })
}

pub(super) fn copy(
    tree: &ast::Statement,
    target: Target,
    parameters: &mut Parameters,
) -> Result<Access, SqlError> {
    let ast::Statement::Copy { source, to, target: end, options, legacy_options, payload } = tree else {
        return Err(plain::unknown(tree));
    };
    if !matches!((to, end), (true, CopyTarget::Stdout) | (false, CopyTarget::Stdin)) {
        return Err(SqlError::unsupported("COPY supports only FROM STDIN and TO STDOUT")
            .hint("psql's \\copy reads and writes files on the client."));
    }
    let is_default = |option: &CopyOption| match option {
        CopyOption::Format(format) => folded(format) == "text",
        CopyOption::Null(null) => null == "\\N",
        CopyOption::Encoding(name) => encoding(name).is_some(),
        option => matches!(
            option,
            CopyOption::Delimiter('\t') | CopyOption::Header(false) | CopyOption::Freeze(false)
        ),
    };
    let is_legacy_default = |option: &CopyLegacyOption| match option {
        CopyLegacyOption::Null(null) => null == "\\N",
        option => *option == CopyLegacyOption::Delimiter('\t'),
    };
    if !options.iter().all(is_default) || !legacy_options.iter().all(is_legacy_default) {
        return Err(SqlError::unsupported("COPY supports only the text format, with its default options"));
    }
    // The parser takes the lines after the statement for its data.
    if payload.as_ref().is_some_and(|payload| !payload.data.trim().is_empty()) {
        return Err(SqlError::unsupported("no line may follow COPY FROM STDIN in the same query"));
    }
    let columns = match source {
        CopySource::Query(query) if *to => {
            return Ok(Access::CopyOut(select::select(query, target, parameters)?));
        }
        CopySource::Query(query) => return Err(plain::unknown(query)),
        CopySource::Table { columns, .. } => columns.iter().map(folded).collect::<Vec<_>>(),
    };
    let source = Source::unaliased(target);
    let columns = source.listed(&columns)?;
    if !to {
        source.check_writable(&columns)?;
        return Ok(Access::CopyIn(columns));
    }
    Ok(Access::CopyOut(Select {
        outputs: select::of_columns(&columns, &source),
        filter: Filter::default(),
        grouping: Grouping::None,
        order: Order::Key { keys_descend: false, seqnos_descend: false },
        limit: None,
        locks: false,
        with_meta: columns.into_iter().any(is_hidden),
    }))
}
