//! Generates queries on log tables.

use super::request::Parameter::{Number, Text};
use super::request::{Kind, Parameter, Statement};
use super::tables::Table;
use super::workload::Workload;

impl Workload<'_> {
    pub(super) fn read(&mut self) -> Statement {
        let table = self.table();
        let new = |form, sql: &str| Statement::new(form, Kind::Read(table.name), table.sql(sql));
        let (filter, parameters) = self.filter(table);
        let direction = self.pick(&["", " ASC", " DESC"]);
        let limit = self.pick(&["", "", " LIMIT 0", " LIMIT 1", " LIMIT 3"]);
        let one_shard = [Text(self.shard().into())];
        match self.rng.usize(..12) {
            0 => new("head", "SELECT <n>, <d> FROM <t> WHERE <s> = $1 ORDER BY <n> DESC LIMIT 1")
                .with(one_shard),
            1 => {
                let lock = self.pick(&["", "", "", " FOR SHARE", " FOR UPDATE"]);
                let lock = if self.may_write { lock } else { "" };
                let sql = format!("SELECT * FROM <t> WHERE <s> = $1 ORDER BY <n>{direction}{limit}{lock}");
                new("scan", &sql).with(one_shard).ordered()
            }
            2 => {
                let columns = self.pick(&["*", "<s>", "<d>, <n> AS seqno", "x.*", "x.<n>, x.<s>"]);
                new("unordered rows", &format!("SELECT {columns} FROM <t> x{filter}")).with(parameters)
            }
            3 => {
                let keys = self.pick(&["<s>, <n>", "1, 2", "<s>, <n> DESC", "<s> DESC, <n> DESC"]);
                let sql = format!("SELECT * FROM <t>{filter} ORDER BY {keys}{limit}");
                new("ordered rows", &sql).with(parameters).ordered()
            }
            4 => {
                // An alias hides the column of the same name, unless the name is qualified.
                let (columns, key) = self.pick(&[
                    ("<n> AS position", "position"),
                    ("<n> AS <d>, <d> AS <n>", "<d>"),
                    ("<n> AS <s>", "<s>"),
                    ("<d> AS <n>", "x.<n>"),
                    ("<d> AS <n>", "<n>"),
                ]);
                let sql =
                    format!("SELECT {columns} FROM <t> x WHERE <s> = $1 ORDER BY {key}{direction}{limit}");
                new("ORDER BY an alias", &sql).with(one_shard).ordered()
            }
            5..8 => {
                new("aggregates", &format!("SELECT {} FROM <t>{filter}", self.aggregates())).with(parameters)
            }
            8 => {
                let sql = format!("SELECT <s>, {} FROM <t>{filter} GROUP BY <s>", self.aggregates());
                new("GROUP BY", &sql).with(parameters)
            }
            9 => {
                let (aggregates, key) = (self.aggregates(), self.pick(&["<s>", "1", "name"]));
                let sql = format!(
                    "SELECT <s> AS name, {aggregates} FROM <t>{filter} GROUP BY {key} ORDER BY name{direction}{limit}"
                );
                new("ordered GROUP BY", &sql).with(parameters).ordered()
            }
            10 => {
                let sql = format!("SELECT DISTINCT <s> FROM <t>{filter} ORDER BY <s>{direction}{limit}");
                new("DISTINCT", &sql).with(parameters).ordered()
            }
            _ => {
                let columns = self.pick(&["", " (<s>, <n>, <d>)", " (<d>, <s>)"]);
                new("COPY TO", &format!("COPY <t>{columns} TO STDOUT")).refused(self.copy_refusal(table))
            }
        }
    }

    fn aggregates(&mut self) -> String {
        let aggregates = [
            "count(*)",
            "count(<n>) AS entries",
            "min(<n>)",
            "max(<n>)",
            "coalesce(max(<n>), -1)",
            "coalesce(min(<n>), 0) AS first",
        ];
        (0..self.rng.usize(1..4)).map(|_| self.pick(&aggregates)).collect::<Vec<_>>().join(", ")
    }

    /// A WHERE clause, which may be empty.
    fn filter(&mut self, table: &Table) -> (String, Vec<Parameter>) {
        let (mut conditions, mut parameters) = (Vec::new(), Vec::new());
        let shard = self.shard();
        match self.rng.usize(..5) {
            0 => {}
            1 => {
                conditions.push("<s> = $1".to_owned());
                parameters.push(Text(shard.into()));
            }
            2 => {
                conditions.push(self.pick(&["<s> IN ($1, $2)", "<s> = ANY(ARRAY[$1, $2])"]).to_owned());
                parameters.extend([shard, self.shard()].map(|shard| Text(shard.into())));
            }
            3 => {
                conditions.push(format!("<s> {} $1", self.pick(&["<", "<=", ">", ">="])));
                parameters.push(Text(shard.into()));
            }
            _ => {
                conditions.push("<s> LIKE $1".to_owned());
                parameters.push(Text(
                    self.pick(&["%", "a%", "a\\_%", "a/%", "ab", "b%", "it's 5\\%%", "é%"]).into(),
                ));
            }
        }
        let (first, head) =
            self.contents.bounds(table, shard).map_or((0, 3), |bounds| (bounds.first, bounds.head));
        for _ in 0..self.pick(&[0, 0, 1, 2]) {
            parameters.push(Number(self.rng.i64(first - 1..=head + 1)));
            conditions.push(format!("<n> {} ${}", self.pick(&["=", "<", "<=", ">", ">="]), parameters.len()));
        }
        self.rng.shuffle(&mut conditions);
        let filter = if conditions.is_empty() {
            String::new()
        } else {
            format!(" WHERE {}", conditions.join(" AND "))
        };
        (filter, parameters)
    }
}
