//! Prepares and runs the system catalog queries that [`Introspection`] recognizes.

use pgwire::api::Type;

use super::{Prepared, Session};
use crate::catalog::SHARED;
use crate::error::{SqlError, sqlstate};
use crate::introspection::{Introspection, Inventory};
use crate::statement::Statement;
use crate::value::Kind;

impl Session {
    pub(super) fn prepare_introspection(
        &self,
        query: &Introspection,
        declared: &[u32],
    ) -> Result<Prepared, SqlError> {
        self.check_not_failed()?;
        let mut types = declared.to_vec();
        types.resize(query.parameters.max(declared.len()), 0);
        for (number, oid) in (1..).zip(&mut types) {
            if *oid == 0 {
                *oid = Type::TEXT.oid();
            } else if !Kind::Text.takes(*oid) {
                return Err(SqlError::new(
                    sqlstate::WRONG_TYPE,
                    format!("parameter ${number} must be of type text"),
                ));
            }
        }
        let statement = Statement::Introspection(Box::new(query.clone()));
        Ok(Prepared {
            columns: statement.columns(),
            statement,
            parameters: vec![Kind::Text; types.len()],
            types,
            target: None,
            named: Default::default(),
        })
    }

    /// The catalog as the session's transaction sees it. The shared database is listed under the cluster's name.
    pub(super) async fn inventory(&mut self) -> Result<Inventory, SqlError> {
        let catalog =
            self.block.transaction.catalog(self.node.load_catalog(self.settings.consistency).await?).await?;
        let database = catalog.database(self.node.catalog.database())?.clone();
        let mut databases: Vec<_> =
            catalog.databases.keys().filter(|name| *name != SHARED).cloned().collect();
        let cluster = self.node.status().await?.cluster;
        if !databases.contains(&cluster) {
            databases.push(cluster);
        }
        Ok(Inventory { databases, database, search_path: self.settings.search_path.clone() })
    }
}
