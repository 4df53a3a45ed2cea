//! Destructures syntax trees. Each function returns the supported clauses, and fails if any other is present.

use std::sync::LazyLock;

use sqlparser::ast::{
    CreateTable, Cte, Delete, Distinct, DuplicateTreatment, Expr, FromTable, Function, FunctionArg,
    FunctionArgExpr, FunctionArguments, GroupByExpr, Insert, LimitClause, ObjectName, OrderBy, Query, Select,
    SelectItem, SetExpr, Statement, TableAlias, TableFactor, TableWithJoins, Update,
};
use sqlparser::dialect::PostgreSqlDialect;
use sqlparser::parser::Parser;

use super::source::parts;
use crate::error::SqlError;

/// A statement of nothing but what it must have.
fn bare(sql: &str) -> Statement {
    Parser::parse_sql(&PostgreSqlDialect {}, sql)
        .ok()
        .and_then(|mut statements| statements.pop())
        .expect("the template is valid SQL")
}

/// What a query has around its body.
pub(super) struct Outer<'a> {
    pub(super) ctes: &'a [Cte],
    pub(super) body: &'a SetExpr,
    pub(super) order_by: Option<&'a OrderBy>,
    pub(super) limit: Option<&'a LimitClause>,
    /// Whether it has a locking clause.
    pub(super) locks: bool,
}

pub(super) fn query(query: &Query) -> Result<Outer<'_>, SqlError> {
    let Query {
        with,
        body,
        order_by,
        limit_clause,
        fetch,
        locks,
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
        && locks.iter().all(|lock| lock.of.is_none())
        && with.as_ref().is_none_or(|with| !with.recursive);
    if !is_plain {
        return Err(unknown(query));
    }
    if let Some(clause) = locks.iter().find_map(|lock| lock.nonblock) {
        return Err(SqlError::unsupported(format!("{clause} is not supported")).hint(
            "Transactions take no locks. Without this clause, one that loses a race fails with 40001.",
        ));
    }
    let ctes = with.as_ref().map_or(&[][..], |with| &with.cte_tables);
    Ok(Outer {
        ctes,
        body,
        order_by: order_by.as_ref(),
        limit: limit_clause.as_ref(),
        locks: !locks.is_empty(),
    })
}

/// What a `SELECT` has.
pub(super) struct Inner<'a> {
    pub(super) is_distinct: bool,
    pub(super) items: &'a [SelectItem],
    pub(super) from: Option<&'a TableFactor>,
    pub(super) filter: Option<&'a Expr>,
    pub(super) group_by: &'a [Expr],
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
            let Outer { ctes: [], body, order_by: None, limit: None, locks: false } = query(inner)? else {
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
        group_by: BARE.group_by.clone(),
        ..(**select).clone()
    };
    let from = match &*select.from {
        [] => None,
        [TableWithJoins { relation, joins }] if joins.is_empty() => Some(relation),
        from => return Err(joined(from)),
    };
    let GroupByExpr::Expressions(group_by, modifiers) = &select.group_by else { return Err(unknown(select)) };
    if rest != *BARE || matches!(select.distinct, Some(Distinct::On(_))) || !modifiers.is_empty() {
        return Err(unknown(select));
    }
    Ok(Inner {
        is_distinct: select.distinct == Some(Distinct::Distinct),
        items: &select.projection,
        from,
        filter: select.selection.as_ref(),
        group_by,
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

/// The rows of an `INSERT` that has at most columns, `ON CONFLICT` and `RETURNING` besides.
pub(super) fn insert(insert: &Insert) -> Result<&Query, SqlError> {
    static BARE: LazyLock<Insert> = LazyLock::new(|| match bare("INSERT INTO t VALUES (1)") {
        Statement::Insert(insert) => Insert { source: None, ..insert },
        _ => unreachable!("the template is an INSERT"),
    });
    let (table, columns) = (BARE.table.clone(), Vec::new());
    let rest = Insert { table, columns, source: None, on: None, returning: None, ..insert.clone() };
    insert.source.as_deref().filter(|_| rest == *BARE).ok_or_else(|| unknown(insert))
}

/// The table of a `DELETE` that has at most `WHERE` and `RETURNING` besides.
pub(super) fn delete(delete: &Delete) -> Result<&TableFactor, SqlError> {
    static BARE: LazyLock<Delete> = LazyLock::new(|| match bare("DELETE FROM t") {
        Statement::Delete(delete) => delete,
        _ => unreachable!("the template is a DELETE"),
    });
    let rest = Delete { from: BARE.from.clone(), selection: None, returning: None, ..delete.clone() };
    match &delete.from {
        FromTable::WithFromKeyword(from) if rest == *BARE => match &**from {
            [TableWithJoins { relation, joins }] if joins.is_empty() => Ok(relation),
            _ => Err(unknown(delete)),
        },
        _ => Err(unknown(delete)),
    }
}

/// The table of an `UPDATE` that has at most `SET`, `WHERE` and `RETURNING` besides.
pub(super) fn update(update: &Update) -> Result<&TableFactor, SqlError> {
    static BARE: LazyLock<Update> = LazyLock::new(|| match bare("UPDATE t SET a = 1") {
        Statement::Update(update) => update,
        _ => unreachable!("the template is an UPDATE"),
    });
    let (table, assignments) = (BARE.table.clone(), BARE.assignments.clone());
    let rest = Update { table, assignments, selection: None, returning: None, ..update.clone() };
    if rest == *BARE && update.table.joins.is_empty() {
        Ok(&update.table.relation)
    } else {
        Err(unknown(update))
    }
}

/// Whether a `CREATE TABLE` has at most `IF NOT EXISTS`, columns, constraints and options.
pub(super) fn is_plain_table(table: &CreateTable) -> bool {
    static BARE: LazyLock<CreateTable> = LazyLock::new(|| match bare("CREATE TABLE t ()") {
        Statement::CreateTable(table) => table,
        _ => unreachable!("the template is a CREATE TABLE"),
    });
    let rest = CreateTable {
        name: BARE.name.clone(),
        if_not_exists: false,
        columns: Vec::new(),
        constraints: Vec::new(),
        table_options: BARE.table_options.clone(),
        ..table.clone()
    };
    rest == *BARE
}

/// A call of one of PostgreSQL's own functions.
pub(super) struct Call<'a> {
    pub(super) name: String,
    /// `None` stands for `*`.
    pub(super) arguments: Vec<Option<&'a Expr>>,
    pub(super) is_distinct: bool,
}

pub(super) fn call(expr: &Expr) -> Option<Call<'_>> {
    let Expr::Function(function) = expr else { return None };
    let Function {
        name,
        uses_odbc_syntax: false,
        parameters: FunctionArguments::None,
        args,
        filter: None,
        null_treatment: None,
        over: None,
        within_group,
    } = function
    else {
        return None;
    };
    let name = match &mut *parts(name).ok()? {
        [name] => std::mem::take(name),
        [schema, name] if schema == "pg_catalog" => std::mem::take(name),
        _ => return None,
    };
    let (arguments, treatment) = match args {
        FunctionArguments::None => (&[][..], None),
        FunctionArguments::List(list) if list.clauses.is_empty() => (&*list.args, list.duplicate_treatment),
        _ => return None,
    };
    let arguments = arguments.iter().map(|argument| match argument {
        FunctionArg::Unnamed(FunctionArgExpr::Expr(expr)) => Some(Some(expr)),
        FunctionArg::Unnamed(FunctionArgExpr::Wildcard) => Some(None),
        _ => None,
    });
    let is_distinct = treatment == Some(DuplicateTreatment::Distinct);
    within_group.is_empty().then_some(Call {
        name,
        arguments: arguments.collect::<Option<_>>()?,
        is_distinct,
    })
}

/// The error for unsupported SQL, which it quotes.
pub(super) fn unknown(what: impl std::fmt::Display) -> SqlError {
    const SHOWN_MAX: usize = 200;
    let mut text = what.to_string();
    if let Some((end, _)) = text.char_indices().nth(SHOWN_MAX) {
        text.truncate(end);
        text.push_str(" ...");
    }
    SqlError::unsupported(format!("unsupported SQL: {text}"))
}
