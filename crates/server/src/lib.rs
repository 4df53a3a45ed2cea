//! The node process: the programs `rw-node` and `ro-node`, their start-up, and elections.
//!
//! The data directory and the start-up rules (F1 to F3) decide the first role. The programs differ only when
//! that directory is empty: `rw-node` bootstraps a cluster, and `ro-node` joins one.
//!
//! A process runs one role at a time, at one address, and changes roles without restarting. A promoted RO
//! keeps its state in memory, and so does an RW that steps down, unless it has uncommitted records.

mod addresses;
mod check;
mod commit_mode;
mod config;
#[cfg_attr(not(feature = "etcd"), path = "without_etcd.rs")]
mod coordinate;
mod data_dir_watch;
mod election;
mod endpoints;
mod error;
mod last_reason;
mod leave;
mod memory;
mod peers;
mod readiness;
mod startup;

use std::ffi::OsString;
use std::io::Write;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Instant;

use headwater_archive::Archive;
use headwater_failover::leader_lease::lease_wait_start;
use headwater_failover::startup::{Assumption, is_lone_copy};
use headwater_forward::Forwarder;
use headwater_node::config::{ConfigError, Fsync, Switch};
use headwater_node::memory::{Limits, Loading, configure_allocator};
use headwater_node::{Host, Server, Stop, exit_on_panic, init_logging, raise_open_files};
use headwater_protocol::{Epoch, EpochStart, LastRecord, Lsn};
use headwater_ro_node::{DurableLog, Ended, InitialState, RoError};
use headwater_rw_node::{EpochEnd, EpochPlan, FinalState, serve_epoch};
use headwater_settings::Given;
use headwater_shard_log::ShardLog;
use headwater_wal::layers::LayerStore;
use headwater_wal::{
    DataDir, EpochOptions, LogIdentity, LogState, OpenError, Recovered, RecoveredState, turn_direct_io_off,
    turn_flushing_off,
};
use nix::sys::signal::{SigSet, Signal};
use tracing::{error, info, warn};

use crate::config::Config;
use crate::coordinate::{Affiliation, Coordination};
use crate::election::Failover;
use crate::endpoints::Listeners;
use crate::error::RunError;
use crate::peers::Peers;

/// Which program was started.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Program {
    /// `rw-node`.
    Rw,
    /// `ro-node`.
    Ro,
}

/// Runs a node with the process's arguments, until it shuts down.
///
/// SIGHUP has no effect, provided that the caller has started no other thread.
pub fn main(program: Program) -> ExitCode {
    let configured = block_sighup().and_then(|()| configure(program, std::env::args_os()));
    let ran = configured.and_then(|(config, given)| {
        let limits = Limits::read();
        configure_allocator(&limits);
        let _traces = init_logging(&config.common.log)?;
        run(program, config, &limits).map_err(|error| error.explain(&given))
    });
    match ran {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            headwater_node::report_fatal(&format!("{}: {error}", program.name()));
            ExitCode::FAILURE
        }
    }
}

/// Like [`main`], for a caller that sets up logging itself. `args` starts with the program name.
///
/// The process belongs to the caller, so the node neither reads its memory limits nor configures its allocator. It has
/// a memory quota only if `memory_quota` is a size.
pub fn run_with(program: Program, args: impl IntoIterator<Item = OsString>) -> Result<(), String> {
    let (config, given) = configure(program, args)?;
    run(program, config, &Limits::default()).map_err(|error| error.explain(&given))
}

impl Program {
    fn name(self) -> &'static str {
        match self {
            Program::Rw => "rw-node",
            Program::Ro => "ro-node",
        }
    }
}

/// Log rotation and closed terminals send SIGHUP, and systemd does not restart a service that it has killed.
///
/// Later threads inherit the mask. Unlike a handler, it needs no runtime and interrupts no system call.
fn block_sighup() -> Result<(), String> {
    SigSet::from(Signal::SIGHUP).thread_block().map_err(|error| format!("cannot block SIGHUP: {error}"))
}

fn configure(program: Program, args: impl IntoIterator<Item = OsString>) -> Result<(Config, Given), String> {
    Config::load(program, args, std::env::vars_os()).map_err(|error| error.to_string())
}

/// What a node does next.
enum Role {
    /// With the change for which this node has ended its previous epoch.
    Rw(LogState, EpochOptions, Option<EpochPlan>),
    Ro(InitialState),
}

fn run(program: Program, config: Config, limits: &Limits) -> Result<(), RunError> {
    check::check_program(program, &config)?;
    if config.only_checks {
        check::check_files(&config)?;
        // The exit code gives the result, also if standard output is closed.
        let _ = writeln!(std::io::stdout(), "the settings are valid");
        return Ok(());
    }
    exit_on_panic();
    raise_open_files();
    if config.common.fsync == Fsync::Off {
        turn_flushing_off();
        error!("UNSAFE: fsync is off; a host crash or power failure loses acknowledged writes");
    }
    if config.direct_io == Switch::Off {
        turn_direct_io_off();
    }
    let (mut host, server, endpoints) = Host::start(config.common.clone())?;
    host.set_memory(memory::budget(&config, limits));
    let configured = config.ro.rw().into_iter().chain(config.ro.peers());
    host.configured_addresses = configured.map(str::to_owned).collect();
    host.voter_settings = config.voter_settings();
    let forwarder = Arc::new(Forwarder::new(&host));
    host.forwarder = Some(forwarder);
    host.defers_readiness = true;
    host.watch_certificates(config.etcd_tls_cert.as_deref(), config.etcd_tls_ca.as_deref());
    let endpoints = Listeners::start(endpoints, &host, &config);
    let dir = match config.common.data_dir() {
        Some(path) => {
            Some(Arc::new(DataDir::open(&path).map_err(|error| ConfigError(format!("data_dir: {error}")))?))
        }
        None => None,
    };
    host.remove_ready_file()?;
    let mut may_be_in_drill = false;
    if let Some(dir) = &dir {
        // An error is ignored here, because recovery reports it.
        let is_shared =
            || LayerStore::open(dir.path(), Default::default()).is_ok_and(|store| store.is_shared());
        if config.common.archive().is_none() && is_shared() {
            return Err(ConfigError(
                "archive: must stay set, because this node has offloaded history files to it; to stop using it, first run \
                 the node with offload_above off until it has none".into(),
            ).into());
        }
        may_be_in_drill = addresses::confirm(&host, &config, dir)?;
        data_dir_watch::spawn(&host, dir);
    }
    let coordination = Coordination::of(&config, &host, dir.as_ref(), may_be_in_drill)?;
    let archive = config.common.archive().map(Archive::open).transpose()?;
    let failover = Failover::new(&config, &host, coordination.clone());
    let node = Node {
        program,
        config,
        limits: *limits,
        host,
        dir,
        coordination,
        failover,
        archive,
        handing_over: Arc::default(),
    };
    readiness::spawn(&node.host, node.dir.as_deref());
    let supervisor = node.host.control().spawn(node.failover.clone().supervise_rw());
    let result = node.run_roles(server);
    supervisor.abort();
    node.host.stop.stop();
    endpoints.end(&node.host);
    node.host.end();
    result
}

struct Node {
    program: Program,
    config: Config,
    limits: Limits,
    host: Host,
    dir: Option<Arc<DataDir>>,
    coordination: Option<Arc<Coordination>>,
    failover: Arc<Failover>,
    archive: Option<Archive>,
    /// Held while a non-voter tries to pass the RW role on.
    handing_over: Arc<tokio::sync::Mutex<()>>,
}

impl Node {
    /// Runs one role after another until the process shuts down.
    fn run_roles(&self, server: Server) -> Result<(), RunError> {
        let mut role = self.role_from_disk()?;
        // An RW warns when it starts its epoch. An empty RO without the setting does not know the mode yet.
        if let (Role::Ro(_), Some(dir)) = (&role, &self.dir)
            && dir.commit()?.or(self.config.ro.commit_setting).is_some()
        {
            commit_mode::warn_about(&self.config, commit_mode::own(&self.config, dir)?);
        }
        let mut server = Some(server);
        while !self.host.stop.is_stopped() {
            let bound = match server.take() {
                Some(server) => server,
                None => self.host.bind()?,
            };
            match self.run_role(role, bound)? {
                Some(next) => role = next,
                None => break,
            }
        }
        if let Some(coordination) = &self.coordination {
            self.host.control().block_on(coordination.resign());
        }
        info!("stopped");
        Ok(())
    }

    /// Runs one role. Returns the next, or `None` if the process is stopping.
    fn run_role(&self, role: Role, server: Server) -> Result<Option<Role>, RunError> {
        match role {
            Role::Rw(log_state, mut options, requested) => {
                let plan = match requested {
                    Some(plan) => plan,
                    None => commit_mode::of_next_epoch(&self.host, &self.config, &log_state)?.into(),
                };
                commit_mode::warn_about(&self.config, plan.commit);
                self.set_affiliation(Affiliation::Member(log_state.identity.cluster_id));
                if !self.may_start_epoch(&log_state.identity, options.epoch) {
                    return if self.host.stop.is_stopped() {
                        Ok(None)
                    } else {
                        self.role_from_disk().map(Some)
                    };
                }
                let mut lease = None;
                if let Some(coordination) = &self.coordination {
                    // Another task of this node may have released the leader key since `may_start_epoch`.
                    let Some((held, since)) = coordination.leader_lease() else {
                        return self.role_from_disk().map(Some);
                    };
                    (lease, options.quiet_since) = (Some(held), lease_wait_start(options.quiet_since, since));
                }
                if !self.config.ro.is_voter() {
                    warn!("`voter` is off; serving as the RW only until a voter has caught up");
                    self.host
                        .control()
                        .spawn(leave::hand_over(Peers::of(&self.host), self.handing_over.clone()));
                }
                let end = serve_epoch(
                    &self.host,
                    server,
                    &self.config.rw.for_epoch(plan),
                    log_state,
                    &options,
                    lease,
                    self.archive.clone(),
                )?;
                match end {
                    EpochEnd::Stopped => Ok(None),
                    EpochEnd::SteppedDown { next, state: Some(state) } => {
                        Ok(Some(self.role_from_memory(state, next)))
                    }
                    EpochEnd::SteppedDown { next, state: None } => {
                        self.recover_after_step_down(next).map(Some)
                    }
                }
            }
            Role::Ro(initial) => self.follow(initial, server),
        }
    }

    /// The role after an epoch whose writes have all committed. The node stays the RW only for a `requested` change (F21, F28).
    fn role_from_memory(&self, state: FinalState, requested: Option<EpochPlan>) -> Role {
        if requested.is_some() {
            let options = EpochOptions::new(self.config.rw.lease(), Instant::now());
            return Role::Rw(state.into_log_state(), options, requested);
        }
        let FinalState { dir, identity, log, applied, close } = state;
        Role::Ro(InitialState {
            log,
            applied,
            tail: close.into_iter().collect(),
            whole: Lsn::ZERO,
            kept: Some(DurableLog { dir, identity: Some(identity) }),
            archive: self.archive.clone(),
        })
    }

    /// Recovers the log as after a crash, because it has records that the state lacks.
    ///
    /// An election during that time would miss what this node has not shipped (F7). So the node keeps the etcd
    /// leader key until a candidate needs it, or until it responds as an RO.
    fn recover_after_step_down(&self, requested: Option<EpochPlan>) -> Result<Role, RunError> {
        let ended = Some(Instant::now());
        let (Some(coordination), Some(dir)) = (&self.coordination, &self.dir) else {
            return self.recover_role(ended, requested);
        };
        let members = dir.members()?.nodes.into_iter().map(|member| member.address).collect();
        let handover = self.host.control().spawn(coordination.clone().resign_for_candidate(members));
        let role = self.recover_role(ended, requested);
        handover.abort();
        role
    }

    /// Runs the RO role. Returns the next role, or `None` if the process is stopping.
    fn follow(&self, initial: InitialState, server: Server) -> Result<Option<Role>, RunError> {
        let (host, role) = (&self.host, Stop::default());
        host.control().spawn(self.failover.clone().stand_by(role.clone()));
        let ended =
            headwater_ro_node::run(host, server, &self.config.ro, self.config.rw.entry_bytes_max(), initial);
        role.stop();
        match ended {
            Ok(Ended::Stopped) if host.stop.is_stopped() => Ok(None),
            // The RO has dropped its state to make room for a checkpoint.
            Ok(Ended::Stopped) => self.role_from_disk().map(Some),
            Ok(Ended::Reign(log_state, pledge, handed_out)) => {
                // The candidate has already waited for the previous epoch's leases (E3).
                let waited =
                    log_state.identity.history.current().map(EpochStart::outlives_rw).unwrap_or_default();
                let mut options = EpochOptions::new(self.config.rw.lease(), Instant::now() - waited);
                (options.epoch, options.handed_out) = (pledge.epoch, handed_out);
                Ok(Some(Role::Rw(log_state, options, None)))
            }
            Ok(Ended::Diverged(why)) => {
                self.quarantine("diverged", &why)?;
                Ok(Some(Role::Ro(self.empty())))
            }
            Err(RoError::Attach(error)) if error.is_duplicate_id() => {
                let node = self.dir.as_ref().map(|dir| dir.renew_node_id()).transpose()?;
                warn!(%error, ?node, "duplicate node id; rejoining with a new id");
                self.role_from_disk().map(Some)
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Recovers the data directory, and chooses the role by the start-up rules (F1 to F3).
    fn role_from_disk(&self) -> Result<Role, RunError> {
        self.recover_role(None, None)
    }

    /// The same for a node that was the RW until `ended`, and may have been `requested` to change the commit mode or the members.
    fn recover_role(&self, ended: Option<Instant>, requested: Option<EpochPlan>) -> Result<Role, RunError> {
        let Some(dir) = &self.dir else { return Ok(Role::Ro(self.empty())) };
        // Read first, so that only `log.origin` can be the corrupt small file below.
        let (members, _) = (dir.members()?, dir.doubt()?);
        let can_join =
            self.program == Program::Ro || members.others(dir.node(), &self.host.address).next().is_some();
        let is_lone = matches!(&members.nodes[..], [only] if only.node == dir.node());
        let recovered = match self.recover(dir) {
            // The node can fetch the log from another again, and the quarantine keeps the corrupt files.
            Err(
                error @ (OpenError::Damaged(_)
                | OpenError::Header { .. }
                | OpenError::Checkpoint { .. }
                | OpenError::SmallFile { .. }
                | OpenError::Replay { .. }),
            ) if can_join && !is_lone => {
                self.quarantine("damaged", &error.to_string())?;
                return Ok(Role::Ro(self.empty()));
            }
            recovered => recovered?,
        };
        // E3. The leases of an epoch that this process has served run from its end.
        let options = EpochOptions::new(self.config.rw.lease(), ended.unwrap_or(dir.locked()));
        let Some((log, recovered, whole)) = recovered else {
            // A member list but no log means that the log was quarantined or lost. The cluster exists, so the node must join.
            if can_join || !startup::may_bootstrap(&self.host, &self.config.ro) {
                return Ok(Role::Ro(self.empty()));
            }
            if members.nodes.iter().any(|member| member.node == dir.node()) {
                return Err(RunError::MissingSegments(format!(
                    "the log in {} is missing, and no other member has a copy; restore it, or empty the directory to \
                     bootstrap a new cluster",
                    dir.path().display()
                )));
            }
            if self.is_refuted(Assumption::NoCluster)? {
                warn!(
                    "the nodes of an existing cluster expect their RW at this address; starting as an RO. Unless they elect another \
                     RW, run `headwater promote`. To bootstrap a new cluster, stop them and restart this node"
                );
                return Ok(Role::Ro(self.empty()));
            }
            if self.host.stop.is_stopped() {
                return Ok(Role::Ro(self.empty()));
            }
            let identity =
                LogIdentity::bootstrap(&self.config.common.cluster, self.config.rw.segment_bytes());
            self.set_affiliation(Affiliation::Bootstrapping(identity.cluster_id));
            if !self.may_start_epoch(&identity, Epoch::NONE) && !self.host.stop.is_stopped() {
                return Err(RunError::AlreadyBootstrapped);
            }
            let (log, end) = (self.empty_log(), LastRecord::default());
            return Ok(Role::Rw(
                LogState { dir: dir.clone(), identity, log, end, published: end.lsn },
                options,
                None,
            ));
        };
        // As in F1, only one program waits, so that the others respond to it.
        if self.program == Program::Rw {
            startup::resolve_lone_copy(&self.host, &self.config.ro, dir)?;
        }
        let is_outgrown = is_lone_copy(dir.node(), dir.doubt()?, &members)
            && self.is_refuted(Assumption::OnlyVoter(recovered.identity.cluster_id))?;
        if is_outgrown {
            warn!(
                "the cluster has grown since this data directory was copied; starting as an RO. Unless the other voters elect an \
                 RW, run `headwater promote`. To serve the copy alone, stop them and restart this node"
            );
        }
        commit_mode::distrust_copy(&self.host, &self.config, dir, is_outgrown)?;
        // With etcd, every node with a log starts as an RO and takes part in the election. An RW that changes the
        // commit mode keeps the leader key instead.
        let keeps_key = |etcd: &Arc<Coordination>| requested.is_some() && etcd.leader_lease().is_some();
        let may_resume =
            !is_outgrown && self.config.ro.is_voter() && self.coordination.as_ref().is_none_or(keeps_key);
        if may_resume && startup::resumes(&self.host, dir, &recovered, options.quiet_since)? {
            recovered.fits(self.config.rw.ring_bytes())?;
            if recovered.end.lsn < whole {
                let (end, dir) = (recovered.end.lsn, dir.path().display());
                return Err(RunError::MissingSegments(format!(
                    "the log in {dir} ends at LSN {end}, but its checkpoint needs it up to {whole}: segments are missing"
                )));
            }
            return Ok(Role::Rw(apply_tail(dir, Arc::new(log), recovered)?, options, requested));
        }
        let Recovered { identity, applied, tail, .. } = recovered;
        self.set_affiliation(Affiliation::Member(identity.cluster_id));
        let kept = Some(DurableLog { dir: dir.clone(), identity: Some(identity) });
        Ok(Role::Ro(InitialState {
            log: Arc::new(log),
            applied,
            tail,
            whole,
            kept,
            archive: self.archive.clone(),
        }))
    }

    /// F1, F17. Whether a cluster that this node's settings do not show expects its RW at this address, contrary to `assumption`.
    fn is_refuted(&self, assumption: Assumption) -> Result<bool, RunError> {
        // `peers` and etcd would have shown that cluster, and no node expects its RW at a port that was just chosen.
        let is_settled = self.config.ro.peers().next().is_some()
            || self.coordination.is_some()
            || self.config.common.has_ephemeral_port();
        Ok(!is_settled
            && startup::is_called_by_cluster(&self.host, assumption, self.config.rw.entry_bytes_max())?)
    }

    fn set_affiliation(&self, affiliation: Affiliation) {
        if let Some(coordination) = &self.coordination {
            coordination.set_affiliation(affiliation);
        }
    }

    /// Whether etcd, if configured, lets this node start `epoch` or a later one. Waits until that is known.
    fn may_start_epoch(&self, identity: &LogIdentity, epoch: Epoch) -> bool {
        let Some(coordination) = &self.coordination else { return true };
        let next = identity.history.epoch().next();
        let stop = &self.host.stop;
        self.host.control().block_on(async {
            tokio::select! {
                granted = coordination.may_start_epoch(identity.history.epoch(), next.max(epoch), stop) => granted,
                () = stop.stopped() => false,
            }
        })
    }

    /// Recovers the state from the data directory, unless it does not fit in memory.
    fn recover(&self, dir: &DataDir) -> Result<Option<RecoveredState>, OpenError> {
        let memory = self.host.memory();
        // The previous role's state is gone.
        memory.observe(0);
        let loading = Loading::new(memory, &self.limits);
        dir.recover_evicting(
            &self.config.common.cluster,
            Some(memory::eviction(&self.config, memory)),
            memory.plan().lean_recovery_above(),
            memory.plan().startup_max,
            &|used| loading.observe(used),
        )
    }

    /// The initial state of an RO without a log.
    fn empty(&self) -> InitialState {
        let kept = self.dir.clone().map(|dir| DurableLog { dir, identity: None });
        InitialState { log: self.empty_log(), ..InitialState::empty(kept, self.archive.clone()) }
    }

    /// The state of an empty log. Without a data directory, it keeps all entries in memory.
    fn empty_log(&self) -> Arc<ShardLog> {
        let limits = memory::eviction(&self.config, self.host.memory());
        let with_store = |dir: &Arc<DataDir>| ShardLog::with_store(LayerStore::empty(dir.path(), limits));
        let log = self.dir.as_ref().map(with_store).unwrap_or_default();
        log.receipts().fit(self.host.memory().plan().startup_max);
        Arc::new(log)
    }

    fn quarantine(&self, what: &str, why: &str) -> Result<(), OpenError> {
        let path = self.dir.as_ref().map(|dir| dir.quarantine(what)).transpose()?.flatten();
        let path = path.unwrap_or_default();
        warn!(%why, kept_in = %path.display(), "log quarantined; resynchronizing from the RW");
        Ok(())
    }
}

/// Applies the log's tail for an RW. Records after the last logged commit LSN may have been acknowledged (E4).
fn apply_tail(dir: &Arc<DataDir>, log: Arc<ShardLog>, recovered: Recovered) -> Result<LogState, OpenError> {
    let Recovered { identity, applied, tail, end, .. } = recovered;
    for received in tail {
        let lsn = received.end;
        let applied = received.record.apply_with(log.record(lsn, Some(received.time_ms)).replaying());
        applied.map_err(|violation| OpenError::Replay { lsn, what: violation.to_string() })?;
    }
    Ok(LogState { dir: dir.clone(), identity, log, end, published: applied.lsn })
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn a_second_start_leaves_the_ready_file_of_the_process_that_runs() {
        let dir = tempfile::tempdir().unwrap();
        let (data, ready) = (dir.path().join("data"), dir.path().join("ready"));
        let _runs = DataDir::open(&data).unwrap();
        fs::write(&ready, "127.0.0.1:7600\n").unwrap();
        let args = ["rw-node", "--listen", "127.0.0.1:0", "--data-dir"].map(OsString::from).into_iter();
        let args = args.chain([data.into(), "--ready-file".into(), ready.clone().into()]);
        let refused = run_with(Program::Rw, args).unwrap_err();
        assert!(refused.contains("data_dir"), "{refused}");
        assert!(ready.exists());
    }
}
