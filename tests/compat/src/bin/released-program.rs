//! The Rust programs of the released manual, unchanged. The variable `PROGRAM` selects one, which gets the arguments.
//!
//! They connect to port 7600, so `tests/tests/cluster/manual/released_rust.rs` runs them on a private network. Where the
//! manual shows only a function, its module here adds the caller.

use std::error::Error;

use headwater_client::{Client, ClientError, Options};

type Ending = Result<(), Box<dyn Error>>;

/// Includes a file that `build.rs` has extracted.
macro_rules! released {
    ($file:literal) => {
        include!(concat!(env!("OUT_DIR"), "/", $file));
    };
}

/// Declares a module for each program that has its own `main`.
macro_rules! complete_programs {
    ($($name:ident: $file:literal,)*) => {$(
        mod $name {
            released!($file);

            pub(crate) fn run() -> crate::Ending {
                main()
            }
        }
    )*};
}

complete_programs! {
    blocking_replica: "readme-1.rs",
    replica: "embedded-1.rs",
    read_and_write: "rust-client-1.rs",
    commit: "commit.rs",
    leader_election: "leader_election.rs",
}

mod login {
    released!("rust-client-2.rs");

    /// Takes the user's secret.
    #[tokio::main]
    pub(crate) async fn run() -> crate::Ending {
        let secret = std::env::args().nth(1).ok_or("the secret is missing")?;
        let client = connect(vec!["localhost".into()], &secret).await?;
        client.append(&headwater_client::ShardName::new("orders/1")?, "logged in".into()).await?;
        Ok(())
    }
}

mod atomic_commit {
    released!("rust-client-3.rs");

    #[tokio::main]
    pub(crate) async fn run() -> crate::Ending {
        let client = crate::connect().await?;
        Ok(archive(&client, &ShardName::new("draft")?, &ShardName::new("archive")?).await?)
    }
}

mod watch {
    released!("rust-client-4.rs");

    /// Keeps appending, because the function does not report when its watch has started.
    #[tokio::main]
    pub(crate) async fn run() -> crate::Ending {
        let client = crate::connect().await?;
        let shard = ShardName::new("ticks")?;
        let mut following = std::pin::pin!(follow(&client, &shard));
        loop {
            tokio::select! {
                ended = &mut following => return Ok(ended?),
                appended = client.append(&shard, "tick".into()) => appended?,
            };
        }
    }
}

mod feed {
    released!("rust-client-5.rs");

    /// Takes an optional position.
    #[tokio::main]
    pub(crate) async fn run() -> crate::Ending {
        let stored = std::env::args().nth(1).map(|position| position.parse()).transpose()?;
        Ok(project(&crate::connect().await?, stored).await?)
    }
}

mod retention {
    released!("rust-client-6.rs");

    #[tokio::main]
    pub(crate) async fn run() -> crate::Ending {
        Ok(limit(&crate::connect().await?).await?)
    }
}

mod commit_order {
    released!("rust-client-7.rs");

    #[tokio::main]
    pub(crate) async fn run() -> crate::Ending {
        let shards = [ShardName::new("orders/1")?, ShardName::new("orders/2")?];
        Ok(print_recent(&crate::connect().await?, &shards).await?)
    }
}

mod view {
    released!("views-1.rs");

    #[tokio::main]
    pub(crate) async fn run() -> crate::Ending {
        println!("{}", count(&crate::connect().await?).await?);
        Ok(())
    }
}

async fn connect() -> Result<Client, ClientError> {
    Client::connect(Options { nodes: vec!["127.0.0.1".into()], ..Options::default() }).await
}

fn main() -> Ending {
    match std::env::var("PROGRAM")?.as_str() {
        "blocking_replica" => blocking_replica::run(),
        "replica" => replica::run(),
        "read_and_write" => read_and_write::run(),
        "commit" => commit::run(),
        "leader_election" => leader_election::run(),
        "login" => login::run(),
        "atomic_commit" => atomic_commit::run(),
        "watch" => watch::run(),
        "feed" => feed::run(),
        "retention" => retention::run(),
        "commit_order" => commit_order::run(),
        "view" => view::run(),
        other => Err(format!("there is no program `{other}`").into()),
    }
}
