//! A query that selects fields from one source, with filters and a sort order.

use std::cmp::Ordering;

use headwater_node::memory::Account;
use headwater_node::unblock;
use pgwire::api::Type;

use super::filter::{Filter, Test};
use super::lexeme::{Bindings, Lexeme, clause, split};
use super::object::{Inventory, Object};
use super::sources::{SOURCES, Source};
use crate::error::SqlError;
use crate::rows::{Held, Rows};
use crate::value::Value;

/// The memory for listing one catalog entry: a table has an index and five columns.
const ENTRY_BYTES: usize = 3 << 10;
/// A larger catalog is listed on another thread.
const INLINE_ENTRIES_MAX: usize = 50;
/// So is a query with more filters and sort keys.
const INLINE_CLAUSES_MAX: usize = 16;

/// Sources and fields are identified by their positions in [`SOURCES`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Listing {
    source: usize,
    outputs: Vec<usize>,
    filters: Vec<(usize, Filter)>,
    /// Fields, and whether each is descending.
    order: Vec<(usize, bool)>,
}

type Columns = Vec<(String, Type)>;

/// Matches the parts of a query to the fields of its source.
struct Matcher {
    source: &'static Source,
    bindings: Bindings,
}

impl Listing {
    pub(super) fn recognize(query: &[Lexeme]) -> Option<(Columns, Bindings, Listing)> {
        let mut bindings = Bindings::default();
        let (rest, order_by) = clause(bindings.strip("SELECT", query)?, "order")?;
        let (rest, conditions) = clause(rest, "where")?;
        let (items, Some(from)) = clause(rest, "from")? else { return None };
        let source = SOURCES
            .iter()
            .position(|source| source.from.iter().any(|template| bindings.matches(template, from)))?;
        let mut matcher = Matcher { source: &SOURCES[source], bindings };

        let (mut columns, mut outputs) = (Vec::new(), Vec::new());
        for item in split(items, ",") {
            let (expression, name) = named(item);
            let field = matcher.field(expression)?;
            columns.push((name.to_owned(), matcher.source.fields[field].1.to_type()));
            outputs.push(field);
        }

        let mut conditions = conditions.map_or_else(Vec::new, |conditions| split(conditions, "and"));
        for join in matcher.source.joins {
            conditions.remove(conditions.iter().position(|found| matcher.bindings.matches(join, found))?);
        }
        let filters: Vec<_> = conditions.iter().map(|found| matcher.filter(found)).collect::<Option<_>>()?;
        // A field's `$1` stands for the OID of the listed relation.
        if let Some(oid) = &matcher.bindings.captured {
            let selects_it = Filter::In(vec![oid.clone()]);
            filters.iter().find(|(_, filter)| *filter == selects_it)?;
        }

        let keys = match order_by {
            Some(keys) => split(matcher.bindings.strip("BY", keys)?, ","),
            None => Vec::new(),
        };
        let order = keys.iter().map(|key| matcher.sort_key(key, &outputs)).collect::<Option<_>>()?;
        Some((columns, matcher.bindings, Listing { source, outputs, filters, order }))
    }

    pub(super) async fn rows(
        &self,
        inventory: &Inventory,
        parameters: &[Option<Value>],
        account: &Account,
    ) -> Result<Rows, SqlError> {
        let (size, mut held) = (inventory.size().await, Held::new(account));
        // The filters are bound one at a time.
        let filter_bytes = self.filters.iter().map(|(_, filter)| filter.bytes(parameters)).max();
        held.add(size * ENTRY_BYTES + filter_bytes.unwrap_or(0))?;
        // A pattern can take a millisecond for one name.
        let has_pattern = self
            .filters
            .iter()
            .any(|(_, filter)| matches!(filter, Filter::Matches(_) | Filter::DoesNotMatch(_)));
        let select = || self.select(inventory, parameters);
        let is_large =
            size > INLINE_ENTRIES_MAX || self.filters.len() + self.order.len() > INLINE_CLAUSES_MAX;
        let objects = if has_pattern || is_large { unblock(select).await } else { select() }?;
        let fields = SOURCES[self.source].fields;
        let row = |object: Object| self.outputs.iter().map(|field| fields[*field].1.of(&object)).collect();
        Rows::listed(objects.into_iter().map(row), account).await
    }

    /// The objects that pass the filters, in order.
    fn select(&self, inventory: &Inventory, parameters: &[Option<Value>]) -> Result<Vec<Object>, SqlError> {
        let source = &SOURCES[self.source];
        let value = |field: usize, object: &Object| source.fields[field].1.of(object);
        let mut objects = (source.objects)(inventory);
        for (field, filter) in &self.filters {
            let test = filter.bind(parameters)?;
            objects.retain(|object| passes(value(*field, object), &test));
        }
        objects.sort_by(|left, right| {
            let by_key = self.order.iter().map(|&(field, is_descending)| {
                let ordering = compare(value(field, left), value(field, right));
                if is_descending { ordering.reverse() } else { ordering }
            });
            by_key.fold(Ordering::Equal, Ordering::then)
        });
        Ok(objects)
    }
}

impl Matcher {
    fn field(&mut self, expression: &[Lexeme]) -> Option<usize> {
        let mut fields = self.source.fields.iter();
        fields.position(|(templates, _)| {
            templates.iter().any(|template| self.bindings.matches(template, expression))
        })
    }

    fn filter(&mut self, condition: &[Lexeme]) -> Option<(usize, Filter)> {
        let condition = match condition {
            [open, inner @ .., close] if open.is("(") && close.is(")") => inner,
            bare => bare,
        };
        for (index, (templates, field)) in self.source.fields.iter().enumerate() {
            for template in *templates {
                let mut bindings = self.bindings.clone();
                let rest = bindings.strip(template, condition);
                if let Some(filter) =
                    rest.and_then(|rest| Filter::recognize(&field.to_type(), rest, &mut bindings))
                {
                    self.bindings = bindings;
                    return Some((index, filter));
                }
            }
        }
        None
    }

    fn sort_key(&mut self, key: &[Lexeme], outputs: &[usize]) -> Option<(usize, bool)> {
        let (key, is_descending) = match key {
            [key @ .., direction] if direction.is("desc") => (key, true),
            key => (key, false),
        };
        let field = match key {
            // A single word that is not a position could be an alias.
            [Lexeme::Word(position)] => *outputs.get(position.parse::<usize>().ok()?.checked_sub(1)?)?,
            expression => self.field(expression)?,
        };
        Some((field, is_descending))
    }
}

/// Splits a select item into its expression and its column name.
fn named(item: &[Lexeme]) -> (&[Lexeme], &str) {
    match item {
        [expression @ .., keyword, Lexeme::Word(alias) | Lexeme::Quoted(alias)] if keyword.is("as") => {
            (expression, alias)
        }
        [_, dot, Lexeme::Word(column)] if dot.is(".") => (item, column),
        [Lexeme::Word(function), open, ..] if open.is("(") => (item, function),
        [Lexeme::Word(column)] if column != "null" && column != "false" => (item, column),
        _ => (item, "?column?"),
    }
}

fn passes(value: Option<Value>, test: &Test<'_>) -> bool {
    match value {
        Some(Value::Text(text)) => test(&String::from_utf8_lossy(&text)),
        Some(Value::Integer(integer)) => test(&integer.to_string()),
        Some(Value::Bool(bool)) => test(&bool.to_string()),
        _ => false,
    }
}

/// Orders two values of one field. NULL sorts last.
fn compare(left: Option<Value>, right: Option<Value>) -> Ordering {
    match (left, right) {
        (Some(Value::Text(left)), Some(Value::Text(right))) => left.cmp(&right),
        (Some(Value::Integer(left)), Some(Value::Integer(right))) => left.cmp(&right),
        (Some(Value::Bool(left)), Some(Value::Bool(right))) => left.cmp(&right),
        (left, right) => left.is_none().cmp(&right.is_none()),
    }
}
