//! The methods that the async and the blocking replica have in common.

/// Defines them with the type's own `inner`, `read`, `send` and `with_client`. Pass `async await` for async methods.
macro_rules! methods {
    ($($async:ident $await:ident)?) => {
        methods! { @reads [$($async $await)?]
            head(shard: &ShardName) -> Head = HeadQuery::new(shard, false);
            scan(shard: &ShardName, from: Seqno, limit: u32) -> Scan = reads::range(shard, Start::From(from), limit);
            tail(shard: &ShardName, limit: u32) -> Scan = reads::range(shard, Start::Head, limit);
            heads(shards: &[ShardName]) -> Heads = HeadsQuery::new(shards, true, false);
            bounds(shards: &[ShardName]) -> Heads = HeadsQuery::new(shards, false, false);
            shards(prefix: &str, after: &str, limit: u32) -> Shards = NamesQuery::new([prefix], after, limit);
            list(prefix: &str, after: &str, limit: u32) -> List =
                ListQuery::new(NamesQuery::new([prefix], after, limit), false);
            list_with_deleted(prefix: &str, after: &str, limit: u32) -> List =
                ListQuery::new(NamesQuery::new([prefix], after, limit), true);
        }

        methods! { @writes [$($async $await)?]
            compare_and_set(shard: &ShardName, expected: Option<Seqno>, data: Bytes) -> client::Cas;
            append(shard: &ShardName, data: Bytes) -> (Seqno, Lsn);
            append_once(producer: &ShardName, sequence: u64, shard: &ShardName, data: Bytes) -> client::Appended;
            begin(shard: &ShardName, seqno: Seqno, data: Bytes) -> Lsn;
            truncate(shard: &ShardName, cut: Seqno) -> client::Truncated;
            commit(commit: &client::Commit) -> client::Outcome;
            delete(shard: &ShardName) -> client::Truncated;
            recreate(shard: &ShardName, data: Bytes) -> (Seqno, Lsn);
            put(shard: &ShardName, data: Bytes) -> (Seqno, Lsn);
        }

        /// A handle to the same replica, with a new session.
        pub fn session(&self) -> Self {
            self.with_client(Client::session)
        }

        /// Like [`Client::with_commit`].
        pub fn with_commit(&self, mode: impl Into<Option<client::CommitMode>>) -> Self {
            self.with_client(|client| client.with_commit(mode))
        }

        /// Like [`Client::with_request_id`].
        pub fn with_request_id(&self, id: impl Into<String>) -> Self {
            self.with_client(|client| client.with_request_id(id))
        }

        /// Like [`Client::position`]. It is zero in a forked child.
        pub fn position(&self) -> Lsn {
            self.inner().map_or(Lsn::ZERO, |session| session.client.position())
        }

        /// The replica's state and counters. It contacts no node.
        pub fn status(&self) -> ReplicaStatus {
            match self.inner() {
                Ok(session) => session.shared.status(),
                Err(error) => ReplicaStatus { problem: Some(error.to_string()), ..ReplicaStatus::default() },
            }
        }
    };
    (@reads $mode:tt $($name:ident $arguments:tt -> $output:ident = $read:expr;)*) => {
        $(methods! { @read $mode $name $arguments $output $read })*
    };
    (@read [$($async:ident $await:ident)?] $name:ident($($argument:ident: $type:ty),*) $output:ident $read:expr) => {
        #[doc = concat!("Like [`Client::", stringify!($name), "`], from the replica if it can serve the read.")]
        pub $($async)? fn $name(
            &self,
            $($argument: $type,)*
            consistency: Consistency,
        ) -> Result<client::$output, ClientError> {
            self.read($read, consistency)$(.$await)?
        }
    };
    (@writes $mode:tt $($name:ident $arguments:tt -> $output:ty;)*) => {
        $(methods! { @write $mode $name $arguments $output })*
    };
    (@write [$($async:ident $await:ident)?] $name:ident($($argument:ident: $type:ty),*) $output:ty) => {
        #[doc = concat!("Sends [`Client::", stringify!($name), "`] to the RW.")]
        pub $($async)? fn $name(&self, $($argument: $type),*) -> Result<$output, ClientError> {
            self.send(self.inner()?.client.$name($($argument),*))$(.$await)?
        }
    };
}

pub(crate) use methods;
