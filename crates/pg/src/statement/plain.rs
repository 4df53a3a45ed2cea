//! Destructures syntax trees. Each function returns the supported clauses, and fails if any other is present.

use std::sync::LazyLock;

use sqlparser::ast::{
    Cte, Delete, Distinct, Expr, FromTable, Insert, LimitClause, ObjectName, OnInsert, OrderBy, Query,
    Select, SelectItem, SetExpr, Statement, TableAlias, TableFactor, TableObject, TableWithJoins,
};

use crate::error::SqlError;
use crate::parse::parse;

/// A statement of nothing but what it must have.
fn bare(sql: &str) -> Statement {
    parse(sql).ok().and_then(|mut statements| statements.pop()).expect("the template is valid SQL")
}

/// What a query has around its body. Locks make no difference: each statement is atomic.
pub(super) struct Outer<'a> {
    pub(super) ctes: &'a [Cte],
    pub(super) body: &'a SetExpr,
    pub(super) order_by: Option<&'a OrderBy>,
    pub(super) limit: Option<&'a LimitClause>,
}

pub(super) fn query(query: &Query) -> Result<Outer<'_>, SqlError> {
    let Query {
        with,
        body,
        order_by,
        limit_clause,
        fetch,
        locks: _,
        for_clause,
        settings,
        format_clause,
        pipe_operators,
    } = query;
    let is_plain = fetch.is_none()
        && for_clause.is_none()
        && settings.is_none()
        && format_clause.is_none()
        && pipe_operators.is_empty()
        && with.as_ref().is_none_or(|with| !with.recursive);
    if !is_plain {
        return Err(unknown(query));
    }
    let ctes = with.as_ref().map_or(&[][..], |with| &with.cte_tables);
    Ok(Outer { ctes, body, order_by: order_by.as_ref(), limit: limit_clause.as_ref() })
}

/// What a `SELECT` has.
pub(super) struct Inner<'a> {
    pub(super) is_distinct: bool,
    pub(super) items: &'a [SelectItem],
    pub(super) from: Option<&'a TableFactor>,
    pub(super) filter: Option<&'a Expr>,
}

pub(super) fn select(body: &SetExpr) -> Result<Inner<'_>, SqlError> {
    static BARE: LazyLock<Select> = LazyLock::new(|| match bare("SELECT") {
        Statement::Query(query) => match *query.body {
            SetExpr::Select(select) => *select,
            _ => unreachable!("the template is a SELECT"),
        },
        _ => unreachable!("the template is a query"),
    });
    let select = match body {
        SetExpr::Select(select) => select,
        SetExpr::Query(inner) => {
            let Outer { ctes: [], body, order_by: None, limit: None } = query(inner)? else {
                return Err(unknown(inner));
            };
            return self::select(body);
        }
        other => return Err(unknown(other)),
    };
    let rest = Select {
        distinct: None,
        projection: Vec::new(),
        from: Vec::new(),
        selection: None,
        ..(**select).clone()
    };
    let from = match &*select.from {
        [] => None,
        [TableWithJoins { relation, joins }] if joins.is_empty() => Some(relation),
        from => return Err(joined(from)),
    };
    if rest != *BARE || matches!(select.distinct, Some(Distinct::On(_))) {
        return Err(unknown(select));
    }
    Ok(Inner {
        is_distinct: select.distinct == Some(Distinct::Distinct),
        items: &select.projection,
        from,
        filter: select.selection.as_ref(),
    })
}

/// Of several tables there is nothing to be had together; what PostgreSQL says of itself is asked for so.
fn joined(from: &[TableWithJoins]) -> SqlError {
    let is_catalogue = |name: &ObjectName| matches!(&*name.to_string(), name if name.starts_with("pg_") || name.starts_with("information_schema."));
    match from.first().map(|first| &first.relation) {
        Some(TableFactor::Table { name, .. }) if is_catalogue(name) => {
            SqlError::unsupported("system catalogs are not supported")
                .hint("SELECT * FROM headwater_tables lists the tables, headwater_nodes the nodes.")
        }
        _ => SqlError::unsupported("joins are not supported"),
    }
}

/// The name of a table, and the one that the statement gives it.
pub(super) fn table(factor: &TableFactor) -> Result<(&ObjectName, Option<&TableAlias>), SqlError> {
    static BARE: LazyLock<TableFactor> = LazyLock::new(|| match bare("DELETE FROM t") {
        Statement::Delete(Delete { from: FromTable::WithFromKeyword(mut from), .. }) => {
            from.remove(0).relation
        }
        _ => unreachable!("the template is a DELETE"),
    });
    let mut rest = factor.clone();
    match (factor, &mut rest, &*BARE) {
        (
            TableFactor::Table { name, alias, .. },
            TableFactor::Table { name: rest_name, alias: rest_alias, .. },
            TableFactor::Table { name: bare_name, .. },
        ) => {
            *rest_name = bare_name.clone();
            *rest_alias = None;
            if rest == *BARE { Ok((name, alias.as_ref())) } else { Err(unknown(factor)) }
        }
        _ => Err(unknown(factor)),
    }
}

/// The table, the columns, where the rows come from, and what goes for a row that is there.
pub(super) type Inserted<'a> = (&'a ObjectName, &'a [ObjectName], &'a Query, Option<&'a OnInsert>);

pub(super) fn insert(insert: &Insert) -> Result<Inserted<'_>, SqlError> {
    static BARE: LazyLock<Insert> = LazyLock::new(|| match bare("INSERT INTO t VALUES (1)") {
        Statement::Insert(insert) => Insert { source: None, ..insert },
        _ => unreachable!("the template is an INSERT"),
    });
    let rest =
        Insert { table: BARE.table.clone(), columns: Vec::new(), source: None, on: None, ..insert.clone() };
    match (&insert.table, &insert.source) {
        (TableObject::TableName(name), Some(source)) if rest == *BARE => {
            Ok((name, &insert.columns, source, insert.on.as_ref()))
        }
        _ => Err(unknown(insert)),
    }
}

pub(super) fn delete(delete: &Delete) -> Result<(&TableFactor, Option<&Expr>), SqlError> {
    static BARE: LazyLock<Delete> = LazyLock::new(|| match bare("DELETE FROM t") {
        Statement::Delete(delete) => delete,
        _ => unreachable!("the template is a DELETE"),
    });
    let rest = Delete { from: BARE.from.clone(), selection: None, ..delete.clone() };
    match &delete.from {
        FromTable::WithFromKeyword(from) if rest == *BARE => match &**from {
            [TableWithJoins { relation, joins }] if joins.is_empty() => {
                Ok((relation, delete.selection.as_ref()))
            }
            _ => Err(unknown(delete)),
        },
        _ => Err(unknown(delete)),
    }
}

/// What is not taken, told to whoever wrote it.
pub(super) fn unknown(what: impl std::fmt::Display) -> SqlError {
    const SHOWN_MAX: usize = 200;
    let mut text = what.to_string();
    if let Some((end, _)) = text.char_indices().nth(SHOWN_MAX) {
        text.truncate(end);
        text.push_str(" ...");
    }
    SqlError::unsupported(format!("unsupported SQL: {text}"))
}
