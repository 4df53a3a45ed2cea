//! Describes a contender's servers as data, and starts them.

use std::env::temp_dir;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use benches::system::*;
use tempfile::TempDir;

use crate::{Result, machine};

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Product {
    Headwater,
    /// Headwater, through its PostgreSQL endpoint.
    HeadwaterSql,
    /// Headwater with an RO that runs `ro-node-ablations`.
    Ablated {
        left_out: &'static str,
        shard_slots: u32,
        page_slots: u32,
        keeps_log: bool,
    },
    Postgresql(Isolation, Standby),
    /// Two standbys; a commit waits for the flush on one.
    PostgresqlQuorum,
    Etcd,
    Etcd3,
    Redis,
    RedisInMemory,
    Valkey,
}

#[derive(Clone, Copy, PartialEq)]
pub(crate) struct Setup {
    pub(crate) product: Product,
    /// The round trip that is added between the primary and the replica's side.
    pub(crate) delay: Duration,
    pub(crate) ros: usize,
    pub(crate) transport: &'static str,
    pub(crate) flags: &'static [(&'static str, &'static str)],
    /// Flags for the ROs alone.
    pub(crate) ro_flags: &'static [(&'static str, &'static str)],
    /// Whether the nodes are those of `--baseline`.
    pub(crate) is_baseline: bool,
    /// Whether the nodes require authentication, with [`SECRET`].
    pub(crate) has_secret: bool,
}

pub(crate) const SECRET: &str = "secret-of-a-benchmark-cluster";
pub(crate) const READ_LEASE: &[(&str, &str)] = &[("read-lease", "on")];

pub(crate) const fn headwater(ros: usize, transport: &'static str) -> Setup {
    Setup {
        product: Product::Headwater,
        delay: Duration::ZERO,
        ros,
        transport,
        flags: &[],
        ro_flags: &[],
        is_baseline: false,
        has_secret: false,
    }
}

pub(crate) const fn peer(product: Product) -> Setup {
    Setup { product, ..headwater(0, "tcp") }
}

pub(crate) const fn postgresql(standby: Standby) -> Setup {
    peer(Product::Postgresql(Isolation::ReadCommitted, standby))
}

/// A cluster under TMPDIR that is not launched yet, for a scenario that controls the nodes itself.
pub(crate) fn cluster(ros: usize, transport: &str) -> Result<Headwater> {
    Ok(Headwater::new(Dirs::shared(&temp_dir()), ros, transport, None)?)
}

/// Parses a flag that names a directory with both node programs.
pub(crate) fn programs_dir(dir: &str) -> Result<PathBuf> {
    program(Some(dir.as_ref()), "rw-node").and(program(Some(dir.as_ref()), "ro-node"))?;
    Ok(dir.into())
}

/// Dropping it stops the system, then removes its data.
pub(crate) struct Running {
    pub(crate) setup: Setup,
    pub(crate) system: System,
    _dirs: [TempDir; 2],
}

impl Running {
    /// Waits until Headwater's ROs can serve eventual reads of everything that is committed.
    pub(crate) async fn caught_up(&self) {
        if let Ok(cluster) = self.cluster() {
            cluster.caught_up().await;
        }
    }

    pub(crate) fn cluster(&self) -> Result<&Headwater> {
        let System::Headwater(cluster) = &self.system else { return Err("this case needs Headwater".into()) };
        Ok(cluster)
    }
}

/// The running systems. Cases with the same setup share one, until the suite clears `running`.
#[derive(Default)]
pub(crate) struct Servers {
    pub(crate) programs: Option<PathBuf>,
    pub(crate) baseline: Option<PathBuf>,
    pub(crate) replica_dir: Option<PathBuf>,
    pub(crate) running: Vec<Rc<Running>>,
}

impl Servers {
    /// Starts the system without data unless it is running, and then waits until the disks are idle.
    pub(crate) async fn get(&mut self, setup: Setup) -> Result<Rc<Running>> {
        if let Some(running) = self.running.iter().find(|running| running.setup == setup) {
            return Ok(running.clone());
        }
        let primary = &temp_dir();
        let dirs = Dirs { primary, replicas: self.replica_dir.as_ref().unwrap_or(primary) }.create()?;
        let system = self.start(setup, Dirs { primary: dirs[0].path(), replicas: dirs[1].path() }).await?;
        dirs.iter().try_for_each(|dir| machine::sync(dir.path()))?;
        let running = Rc::new(Running { setup, system, _dirs: dirs });
        self.running.push(running.clone());
        Ok(running)
    }

    async fn start(&self, setup: Setup, dirs: Dirs<'_>) -> Result<System> {
        Ok(match setup.product {
            Product::Headwater | Product::Ablated { .. } => {
                System::Headwater(self.launch(setup, dirs).await?)
            }
            Product::HeadwaterSql => System::Postgresql(Postgresql::door(self.launch(setup, dirs).await?)),
            Product::Postgresql(isolation, standby) => {
                System::Postgresql(Postgresql::with_delay(dirs, isolation, standby, setup.delay).await?)
            }
            Product::PostgresqlQuorum => System::Postgresql(Postgresql::with_quorum(dirs).await?),
            Product::Etcd => System::Etcd(Etcd::start(dirs.primary).await?),
            Product::Etcd3 if setup.delay.is_zero() => System::Etcd(Etcd::with_followers(dirs).await?),
            Product::Etcd3 => System::Etcd(Etcd::with_remote_follower(dirs.primary, setup.delay).await?),
            Product::RedisInMemory => System::Redis(Redis::in_memory(dirs.primary).await?),
            Product::Valkey => System::Redis(Redis::valkey(dirs.primary).await?),
            Product::Redis => System::Redis(Redis::start(dirs.primary).await?),
        })
    }

    /// Starts a Headwater cluster that the caller owns.
    pub(crate) async fn launch(&self, setup: Setup, dirs: Dirs<'_>) -> Result<Headwater> {
        let programs = if setup.is_baseline { &self.baseline } else { &self.programs }.as_deref();
        let cluster = Headwater::new(dirs, setup.ros, setup.transport, programs)?;
        let mut cluster = setup.flags.iter().fold(cluster, |cluster, (flag, value)| cluster.set(flag, value));
        for ro in 1..=setup.ros {
            setup.ro_flags.iter().for_each(|(flag, value)| _ = cluster.node_mut(ro).set(flag, value));
        }
        if setup.has_secret {
            let file = dirs.primary.join("secret");
            std::fs::write(&file, SECRET)?;
            cluster = cluster.set("secret-file", &file.to_string_lossy());
        }
        if setup.transport == "verbs" {
            // An emulated CPU under load misses the default deadlines.
            cluster.node_mut(0).set("lease", "2s").set("read-lease-duration", "2s");
        }
        if let Product::Ablated { left_out, shard_slots, page_slots, keeps_log } = setup.product {
            cluster.node_mut(0).set("shard-slots", shard_slots).set("page-slots", page_slots);
            let ro = cluster.node_mut(1).run(program(programs, "ro-node-ablations")?);
            ro.set_variable("LEFT_OUT", left_out);
            if !keeps_log {
                ro.set("data-dir", "none");
            }
        }
        let route = Route::new(cluster.rw().address(), setup.delay)?;
        Ok(cluster.via(route).launch().await?)
    }
}
