//! The fixed columns of a shard table.

use crate::value::Kind;

/// A column of every table.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Column {
    Shard,
    Seqno,
    Data,
}

impl Column {
    pub(crate) const ALL: [Column; 3] = [Column::Shard, Column::Seqno, Column::Data];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Column::Shard => "shard",
            Column::Seqno => "sequence_number",
            Column::Data => "data",
        }
    }

    pub(crate) fn kind(self) -> Kind {
        match self {
            Column::Shard => Kind::Text,
            Column::Seqno => Kind::Number,
            Column::Data => Kind::Data,
        }
    }

    pub(super) fn named(name: &str) -> Option<Column> {
        Column::ALL.into_iter().find(|column| column.name() == name)
    }
}
