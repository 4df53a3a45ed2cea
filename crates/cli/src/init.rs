//! `headwater init`: writes the files of a production cluster, adds hosts to them, and renews certificates.
//!
//! The directory is the only state. Its top level has what all hosts share, and the authority's key. Each host's
//! directory is made from those files, and the hosts of the cluster are the directories that have a `node.toml`.
//!
//! Invariants: the authority's key is in no subdirectory, and no file's contents are ever lost.

mod authority;
mod files;
mod host;
mod instructions;
mod layout;
mod options;
mod renew;

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{ArgGroup, Args};
use headwater_security::{Role, User};
use headwater_settings::duration;

use self::authority::Authority;
use self::files::Files;
use self::host::Host;
pub(crate) use self::host::PORT_MAX;
use self::instructions::Instructions;
use self::layout::{Purpose, SharedFiles};
use self::options::ClusterOptions;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::Output;
use crate::user::new_secret;

/// The settings that `init` and `dev` give every node.
pub(crate) const RECOMMENDED: &str = include_str!("init/recommended.toml");

/// With `flushed 1`, fewer voters stop serving when one fails.
const VOTERS: usize = 3;

/// Arguments of `init`.
#[derive(Args, Debug)]
#[command(group = ArgGroup::new("change").args(["add_voter", "add_reader", "renew"]).conflicts_with("ClusterOptions"))]
pub(crate) struct InitArgs {
    /// Names or IP addresses of the three voters, as other hosts and clients reach them; add :PORT unless it is 7600
    #[arg(value_name = "HOST", value_parser = Host::parse)]
    #[arg(required_unless_present = "change", conflicts_with = "change")]
    hosts: Vec<Host>,
    /// Directory for the cluster's files; keep it, and keep it private
    #[arg(long, value_name = "DIR", default_value = "cluster")]
    dir: PathBuf,
    #[command(flatten)]
    options: ClusterOptions,
    /// How long the nodes' certificates are valid
    #[arg(long, value_name = "TIME", default_value = "365d", value_parser = duration)]
    valid_for: Duration,
    /// Add a host that counts toward quorums to the cluster in --dir
    #[arg(long, value_name = "HOST", value_parser = Host::parse)]
    add_voter: Option<Host>,
    /// Add a host that only serves reads to the cluster in --dir
    #[arg(long, value_name = "HOST", value_parser = Host::parse)]
    add_reader: Option<Host>,
    /// Issue a new certificate for every host in --dir
    #[arg(long)]
    renew: bool,
}

pub(crate) fn run(out: Output, args: &InitArgs) -> Result<Exit, Failure> {
    authority::check_validity(args.valid_for)?;
    let instructions = match (&args.add_voter, &args.add_reader) {
        (Some(host), _) => add(args, host, Purpose::Voter)?,
        (_, Some(host)) => add(args, host, Purpose::Reader)?,
        _ if args.renew => renew::renew(&args.dir, args.valid_for)?,
        _ => create(args)?,
    };
    Ok(out.outcome(Exit::Done, &instructions, || instructions.to_string()))
}

fn create(args: &InitArgs) -> Result<Instructions, Failure> {
    let InitArgs { hosts, dir, options, .. } = args;
    check_voters(hosts)?;
    check_empty(dir)?;
    let admin_secret = new_secret();
    let prometheus_secret = new_secret();
    let users = [
        User::new(Role::Admin, "", &admin_secret).entry(layout::ADMIN),
        User::new(Role::Reader, "", &prometheus_secret).entry(layout::PROMETHEUS),
    ];
    let authority = Authority::generate()?;
    let mut files = options.files()?;
    files.add_private(layout::SECRET, format!("{}\n", new_secret()));
    files.add_private(layout::USERS, users.join("\n"));
    files.add_public(layout::CA_CERTIFICATE, authority.certificate());
    files.add_private(layout::CA_KEY, authority.key());
    let shared = SharedFiles::load(|name| Ok(files.contents(name).map(<[u8]>::to_vec)), dir)?;
    for (index, host) in hosts.iter().enumerate() {
        let purpose = if index == 0 { Purpose::FirstVoter } else { Purpose::Voter };
        shared.add_host(&mut files, host, purpose, hosts, args.valid_for)?;
    }
    layout::add_client(&mut files, hosts, &admin_secret, authority.certificate());
    layout::add_prometheus(&mut files, options.cluster_name(), &prometheus_secret, authority.certificate());
    files.create_in(dir)?;
    let mut instructions = Instructions::to_install(dir, hosts);
    instructions.notes.extend(options.notes());
    if hosts.len() > VOTERS {
        instructions.notes.push(larger_quorum(hosts.len()));
    }
    Ok(instructions)
}

fn add(args: &InitArgs, host: &Host, purpose: Purpose) -> Result<Instructions, Failure> {
    let dir = &args.dir;
    let shared = SharedFiles::read(dir)?;
    let host_dir = dir.join(host.directory());
    if host_dir.symlink_metadata().is_ok() {
        let path = host_dir.display();
        return Err(Failure::Usage(format!(
            "{path} exists; to replace that host, first move the directory out of --dir"
        )));
    }
    let existing = layout::hosts_in(dir)?.into_iter().filter(|known| known.is_voter);
    let mut voters = Vec::from_iter(existing.map(|known| known.host));
    if voters.is_empty() {
        return Err(Failure::Usage(format!(
            "{} has no directory of a voter for the host to join",
            dir.display()
        )));
    }
    if purpose == Purpose::Voter {
        voters.push(host.clone());
    }
    let mut files = Files::default();
    shared.add_host(&mut files, host, purpose, &voters, args.valid_for)?;
    files.create_in(dir)?;
    let mut instructions = Instructions::to_install(dir, std::slice::from_ref(host));
    if purpose == Purpose::Voter {
        let peers = host::addresses(&voters);
        instructions
            .notes
            .push(format!("Before the other nodes next restart, set `peers = \"{peers}\"` on them."));
        instructions.notes.extend((voters.len() > VOTERS).then(|| larger_quorum(voters.len())));
    }
    Ok(instructions)
}

fn check_voters(hosts: &[Host]) -> Result<(), Failure> {
    if hosts.len() < VOTERS {
        return Err(Failure::Usage(format!(
            "a cluster needs {VOTERS} hosts to survive the loss of one. For a cluster on this machine, run `headwater dev`"
        )));
    }
    let is_repeated =
        |(index, host): &(usize, &Host)| hosts[..*index].iter().any(|other| other.name() == host.name());
    match hosts.iter().enumerate().find(is_repeated) {
        Some((_, host)) => Err(Failure::Usage(format!(
            "{} is listed twice, but a host runs one node. For a cluster on this machine, run `headwater dev`",
            host.name()
        ))),
        None => Ok(()),
    }
}

fn check_empty(dir: &Path) -> Result<(), Failure> {
    if dir.read_dir().is_ok_and(|mut entries| entries.next().is_some()) {
        return Err(Failure::Usage(format!(
            "{} is not empty. Pass another --dir for a new cluster, or change this one with --add-voter, --add-reader or --renew",
            dir.display()
        )));
    }
    Ok(())
}

fn larger_quorum(voters: usize) -> String {
    let quorum = voters - 1;
    format!(
        "With {voters} voters and `flushed 1`, a failover needs {quorum} of them. Remove a replaced voter with \
         `headwater forget`, and add read capacity with --add-reader."
    )
}
