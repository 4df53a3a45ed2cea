//! Runs [`headwater_tests::application`] as a process, with the flags that the harness passes.

use std::collections::BTreeMap;

use headwater_embedded::{Options, ReplicaOptions};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let flags: BTreeMap<&str, &str> = args.chunks(2).map(|pair| (&*pair[0], &*pair[1])).collect();
    let mut options =
        Options { nodes: flags["--nodes"].split(',').map(Into::into).collect(), ..Options::default() };
    if let Some(secret) = flags.get("--cluster-secret-file") {
        options.identity = options.identity.node(secret.as_ref())?;
    }
    if let Some(authorities) = flags.get("--cluster-tls-ca") {
        options.identity = options.identity.trusting(authorities.as_ref())?;
    }
    let mut keep = ReplicaOptions::default();
    keep.name = flags["--name"].into();
    keep.transport = serde_json::from_value(flags["--transport"].into())?;
    keep.read_lease = flags["--read-lease"].parse()?;
    if let Some(address) = flags.get("--direct-reads") {
        // An emulated device can be too slow for direct reads by default.
        (keep.rdma, keep.busy_poll) = (address.to_string(), std::time::Duration::from_millis(2));
    }
    let ready = || std::fs::write(flags["--ready-file"], "").expect("the ready file can be written");
    headwater_tests::application::run(flags["--listen"], options, keep, ready);
    Ok(())
}
