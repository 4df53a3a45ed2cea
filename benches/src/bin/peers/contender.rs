//! The systems under comparison: their names in results, and how each is started.

use std::fs::File;
use std::path::Path;
use std::time::Duration;

use benches::system::{
    Dirs, Etcd, Failure, Headwater, Isolation, Postgresql, Redis, Standby, System, Topology, Transport,
};
use tempfile::TempDir;

use crate::Args;

/// A system in one configuration. Headwater has two ROs and commit mode `local`, unless its name says otherwise.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Contender {
    HeadwaterLone,
    HeadwaterShm,
    HeadwaterTcp,
    HeadwaterFlushed,
    HeadwaterPg,
    /// The build that `--baseline` names, configured like `HeadwaterShm`.
    BaselineShm,
    BaselineTcp,
    PgReadCommitted,
    PgSerializable,
    /// One standby, with `remote_apply`.
    PgStandby,
    /// Two standbys; a commit waits for the flush on one.
    PgQuorum,
    Etcd,
    Etcd3,
    Redis,
}

/// A running system. Dropping it stops the system, then removes its data.
pub(crate) struct Running {
    pub(crate) system: System,
    dirs: [TempDir; 2],
}

impl Contender {
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Contender::HeadwaterLone => "Headwater, lone RW",
            Contender::HeadwaterShm => "Headwater",
            Contender::HeadwaterTcp => "Headwater, ROs by tcp",
            Contender::HeadwaterFlushed => "Headwater, flushed 1 on tcp",
            Contender::HeadwaterPg => "Headwater by PostgreSQL's protocol",
            Contender::BaselineShm => "baseline",
            Contender::BaselineTcp => "baseline, ROs by tcp",
            Contender::PgReadCommitted => "PostgreSQL",
            Contender::PgSerializable => "PostgreSQL, SERIALIZABLE",
            Contender::PgStandby => "PostgreSQL, standby",
            Contender::PgQuorum => "PostgreSQL, flushed on 1 of 2",
            Contender::Etcd => "etcd",
            Contender::Etcd3 => "etcd, 3 nodes",
            Contender::Redis => "Redis",
        }
    }

    pub(crate) fn is_baseline(self) -> bool {
        matches!(self, Contender::BaselineShm | Contender::BaselineTcp)
    }

    /// Starts the system without data, and waits until the disks are idle.
    pub(crate) async fn start(self, args: &Args) -> Result<Running, Failure> {
        let temp = std::env::temp_dir();
        let [primary, replicas] = [new_dir(&temp)?, new_dir(args.replica_dir.as_deref().unwrap_or(&temp))?];
        let system = self.launch(Dirs { primary: primary.path(), replicas: replicas.path() }, args).await?;
        let running = Running { system, dirs: [primary, replicas] };
        running.dirs.iter().try_for_each(|dir| sync(dir.path()))?;
        Ok(running)
    }

    async fn launch(self, dirs: Dirs<'_>, args: &Args) -> Result<System, Failure> {
        let programs = if self.is_baseline() { &args.baseline } else { &args.programs };
        let headwater = |topology| Headwater::start(dirs, topology, programs.as_deref());
        let postgresql = |isolation| Postgresql::start(dirs.primary, isolation);
        let (shm, tcp) = (Topology::Local(Transport::Shm), Topology::Local(Transport::Tcp));
        Ok(match self {
            Contender::HeadwaterLone => System::Headwater(headwater(Topology::Lone).await?),
            Contender::HeadwaterShm | Contender::BaselineShm => System::Headwater(headwater(shm).await?),
            Contender::HeadwaterTcp | Contender::BaselineTcp => System::Headwater(headwater(tcp).await?),
            Contender::HeadwaterFlushed => {
                System::Headwater(headwater(Topology::Flushed(Transport::Tcp)).await?)
            }
            Contender::HeadwaterPg => System::Postgresql(Postgresql::door(headwater(shm).await?)),
            Contender::PgReadCommitted => System::Postgresql(postgresql(Isolation::ReadCommitted).await?),
            Contender::PgSerializable => System::Postgresql(postgresql(Isolation::Serializable).await?),
            Contender::PgStandby => {
                let (isolation, standby) = (Isolation::ReadCommitted, Standby::RemoteApply);
                System::Postgresql(Postgresql::with_delay(dirs, isolation, standby, Duration::ZERO).await?)
            }
            Contender::PgQuorum => System::Postgresql(Postgresql::with_quorum(dirs).await?),
            Contender::Etcd => System::Etcd(Etcd::start(dirs.primary).await?),
            Contender::Etcd3 => System::Etcd(Etcd::with_followers(dirs).await?),
            Contender::Redis => System::Redis(Redis::start(dirs.primary).await?),
        })
    }
}

fn new_dir(parent: &Path) -> Result<TempDir, Failure> {
    tempfile::tempdir_in(parent)
        .map_err(|e| format!("cannot create a directory in {}: {e}", parent.display()))
}

/// Flushes the file system of `dir`, so that a measurement does not pay for earlier writes and deletions.
pub(crate) fn sync(dir: &Path) -> Result<(), Failure> {
    let synced = File::open(dir).and_then(|dir| Ok(rustix::fs::syncfs(dir)?));
    synced.map_err(|e| format!("cannot flush the file system of {}: {e}", dir.display()))
}
