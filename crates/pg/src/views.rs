//! The rows of the system views.

use std::time::Duration;

use headwater_client::{Client, Options};
use headwater_node::pace;
use headwater_protocol::status::Role;

use crate::catalog::Database;
use crate::error::{SqlError, sqlstate};
use crate::node::Node;
use crate::rows::{Row, Rows};
use crate::scalar::Scalar;
use crate::statement::view_schema::{READS, columns};
use crate::value::Value;

/// How long the other nodes may take to answer.
const ANSWER_MAX: Duration = Duration::from_secs(2);

/// Adds the rows of `headwater_tables`, with `public.consensus` first.
pub(crate) async fn tables(database: &Database, outputs: &[Scalar], rows: &mut Rows) -> Result<(), SqlError> {
    for is_native in [true, false] {
        for (schema, tables) in database {
            for (name, table) in tables {
                if table.prefix.is_empty() == is_native {
                    rows.push(outputs, &[], &[text(schema), text(name), text(&table.prefix)])?;
                }
                pace().await;
            }
            pace().await;
        }
    }
    Ok(())
}

/// The rows of a view on the nodes.
pub(crate) async fn rows(view: &str, node: &mut Node) -> Result<Vec<Row>, SqlError> {
    let status = node.status().await?;
    if view == READS {
        let reads = status.served.into_iter().map(|(served, reads)| vec![text(served), number(reads)]);
        return Ok(reads.collect());
    }
    let (nodes, identity) = (vec![status.address], node.shared.identity.clone());
    let options = Options { nodes, identity, deadline: ANSWER_MAX, ..Options::default() };
    let client = Client::connect(options)
        .await
        .map_err(|error| SqlError::new(sqlstate::RETRY, format!("cannot query the nodes: {error}")))?;
    let mut rows: Vec<Row> = Vec::new();
    let mut answers = client.status().await;
    // The RW first.
    answers.sort_by_key(|(address, answer)| {
        let is_rw = answer.as_ref().is_ok_and(|status| status.role == Role::Rw);
        (!is_rw, address.clone())
    });
    for (address, answer) in answers {
        rows.push(match answer {
            Ok(status) => {
                let lag = status.upstream.as_ref().map_or(0, |rw| rw.lag_bytes);
                let lsn = status.positions.visible.or(status.positions.applied).unwrap_or_default();
                vec![
                    text(status.name),
                    text(if status.role == Role::Rw { "rw" } else { "ro" }),
                    text(address),
                    status.doors.pg.and_then(text),
                    number(status.epoch.get()),
                    number(lsn.get()),
                    number(lag),
                    number(status.shards),
                    number(status.entries),
                    number(status.data_bytes),
                    None,
                ]
            }
            Err(error) => {
                let mut row = vec![None; columns(view).len()];
                (row[2], row[10]) = (text(address), text(error.to_string()));
                row
            }
        });
    }
    Ok(rows)
}

fn text(text: impl Into<String>) -> Option<Value> {
    Some(Value::Text(text.into().into()))
}

fn number(number: u64) -> Option<Value> {
    i64::try_from(number).ok().map(Value::Number)
}
