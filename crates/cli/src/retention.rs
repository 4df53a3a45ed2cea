//! `headwater retention`: sets, lists and removes retention policies, and confirms the clock for them.

mod describe;

use std::time::Duration;

use clap::{ArgGroup, Args, Subcommand};
use headwater_client::{Client, ClockConfirmation, Consistency, ReadFrom, RetentionPolicy};
use headwater_protocol::retention::EXEMPT;
use headwater_protocol::text::Name;
use serde_json::json;

use crate::cluster::{ClusterArgs, ReadArgs, WriteArgs};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::Output;
use crate::time;

#[derive(Subcommand, Debug)]
pub(crate) enum RetentionCommand {
    /// Limit each shard under a prefix; the RW then removes the entries beyond the limits
    #[command(after_long_help = help!("retention-set", "retention-policy"))]
    Set(SetArgs),
    /// List the policies
    #[command(after_long_help = help!("retention-list", "retention-policy"))]
    List(ReadArgs),
    /// Remove a policy; the one with the next shorter prefix then applies
    #[command(after_long_help = help!("retention-remove", "retention-policy"))]
    Remove(RemoveArgs),
    /// Confirm that the RW's clock is right; age limits then follow it after a jump or downtime
    #[command(after_long_help = help!("retention-confirm-clock"))]
    ConfirmClock,
}

/// Arguments of `retention set`.
#[derive(Args, Debug)]
#[command(group = ArgGroup::new("limits").required(true).multiple(true))]
pub(crate) struct SetArgs {
    /// Prefix of the shards' names, without wildcards; pass '' for all shards
    prefix: String,
    /// Number of entries that each shard keeps
    #[arg(long, group = "limits", value_name = "N", value_parser = headwater_settings::number)]
    max_entries: Option<u64>,
    /// Size of the data that each shard keeps, such as 1GiB
    #[arg(long, group = "limits", value_name = "SIZE", value_parser = headwater_settings::bytes)]
    max_bytes: Option<u64>,
    /// Time for which an entry is kept, such as 90min, 12h, 30d or 6months
    #[arg(long, group = "limits", value_name = "DURATION", value_parser = age)]
    max_age: Option<Duration>,
    /// Time for which a deleted shard's tombstone is kept; the name then counts as never written
    #[arg(long, group = "limits", value_name = "DURATION", value_parser = age)]
    tombstone_age: Option<Duration>,
    /// Keep all entries, even if a policy with a shorter prefix has limits
    #[arg(long, group = "limits", conflicts_with_all = ["max_entries", "max_bytes", "max_age"])]
    keep_all: bool,
    #[command(flatten)]
    write: WriteArgs,
}

/// Arguments of `retention remove`.
#[derive(Args, Debug)]
pub(crate) struct RemoveArgs {
    /// The policy's exact prefix
    prefix: String,
    #[command(flatten)]
    write: WriteArgs,
}

/// Elsewhere `6m` is six minutes. Here, a user who meant months would lose entries a second later.
fn age(text: &str) -> Result<Duration, String> {
    let age = headwater_settings::duration(text).map_err(|error| error.to_string())?;
    let has_unit = |unit: &str| text.split(|c: char| !c.is_alphabetic()).any(|found| found == unit);
    if has_unit("m") && !has_unit("h") && !has_unit("s") {
        return Err("the unit m is ambiguous; write min or months".into());
    }
    Ok(age)
}

pub(crate) async fn run(
    out: Output,
    cluster: &ClusterArgs,
    command: RetentionCommand,
) -> Result<Exit, Failure> {
    match command {
        RetentionCommand::Set(args) => set(out, cluster, args).await,
        RetentionCommand::List(args) => list(out, cluster, args).await,
        RetentionCommand::Remove(args) => remove(out, cluster, args).await,
        RetentionCommand::ConfirmClock => confirm_clock(out, cluster).await,
    }
}

async fn set(out: Output, cluster: &ClusterArgs, args: SetArgs) -> Result<Exit, Failure> {
    let mut policy = RetentionPolicy::new(args.prefix);
    (policy.max_entries, policy.max_bytes) = (args.max_entries, args.max_bytes);
    if let Some(age) = args.max_age {
        policy = policy.with_max_age(age);
    }
    if let Some(age) = args.tombstone_age {
        policy = policy.with_tombstone_age(age);
    }
    policy.check().map_err(Failure::Usage)?;
    warn_if_pattern(out, &policy.prefix);
    let client = args.write.client(cluster, ReadFrom::Rw).await?;
    let before =
        client.retention(Consistency::Eventual).await.map_err(Failure::of("cannot read the policies"))?;
    let changed = client
        .set_retention(&policy)
        .await
        .map_err(|error| Failure::of("setting the policy")(error).if_unknown("Repeat this command", None))?;
    let mut json = describe::json(&policy);
    json["changed"] = changed.into();
    let done = if changed { "set" } else { "unchanged" };
    let exit = out.outcome(Exit::Done, &json, || {
        format!("policy {done}: {}", describe::change(&policy, &before.policies))
    });
    warn_if_unenforced(out, &client).await;
    Ok(exit)
}

async fn list(out: Output, cluster: &ClusterArgs, args: ReadArgs) -> Result<Exit, Failure> {
    let (client, consistency) = cluster.connect(&args).await?;
    let found = client.retention(consistency).await.map_err(Failure::of("cannot list the policies"))?;
    let json = json!({
        "policies": Vec::from_iter(found.policies.iter().map(describe::json)),
        "lsn": found.reflects.lsn,
        "served": found.reflects.served.name(),
    });
    out.emit(&json, || describe::table(out, &found.policies))?;
    if !found.policies.is_empty() {
        warn_if_unenforced(out, &client).await;
    }
    Ok(Exit::Done)
}

async fn remove(out: Output, cluster: &ClusterArgs, args: RemoveArgs) -> Result<Exit, Failure> {
    let (prefix, name) = (&args.prefix, describe::prefix(&args.prefix));
    RetentionPolicy::new(prefix).check().map_err(Failure::Usage)?;
    let client = args.write.client(cluster, ReadFrom::Rw).await?;
    let removed = client.remove_retention(prefix).await.map_err(|error| {
        let advice = "Repeat this command; it exits with 5 if the policy is already removed";
        Failure::of("removing the policy")(error).if_unknown(advice, None)
    })?;
    let mut json = json!({ "prefix": prefix, "removed": removed });
    if !removed {
        out.note(format_args!(
            "nothing removed: no policy has the prefix {name}; see `headwater retention list`"
        ));
        return Ok(out.outcome(Exit::Nothing, &json, String::new));
    }
    let mut text = format!("removed the policy for {name}");
    // The session's reads reflect its removal. That has committed, so a failed read must not fail the command.
    match client.retention(Consistency::Eventual).await {
        Ok(found) => {
            let inherited = longest_match(&found.policies, prefix);
            json["inherited"] = inherited.map(describe::json).into();
            text += &inherited.map_or("; no policy with a shorter prefix applies".into(), |policy| {
                format!("\nthis policy now applies: {}", describe::effect(policy))
            });
        }
        Err(error) => out.note(format_args!("warning: cannot read which policy now applies: {error}")),
    }
    Ok(out.outcome(Exit::Done, &json, || text))
}

async fn confirm_clock(out: Output, cluster: &ClusterArgs) -> Result<Exit, Failure> {
    let client = cluster.client(ReadFrom::Rw).await?;
    let ClockConfirmation { time_ms, was_waiting, .. } =
        client.confirm_clock().await.map_err(Failure::of("confirming the clock"))?;
    Ok(out.outcome(Exit::Done, &json!({ "time_ms": time_ms, "was_waiting": was_waiting }), || {
        let effect = if was_waiting { "age limits follow it again" } else { "no age limit was affected" };
        format!("confirmed the RW's time, {}; {effect}", time::format(time_ms))
    }))
}

/// The policies are sorted, so it is the last match.
fn longest_match<'a>(policies: &'a [RetentionPolicy], name: &str) -> Option<&'a RetentionPolicy> {
    policies.iter().rfind(|policy| name.starts_with(&policy.prefix)).filter(|_| !name.starts_with(EXEMPT))
}

/// Describes the first policy that limits one of these shards. It serves warnings, so a failed read only warns too.
pub(crate) async fn first_limit(
    out: Output,
    client: &Client,
    shards: impl Iterator<Item = &str>,
) -> Option<String> {
    let policies = match client.retention(Consistency::Strong).await {
        Ok(found) => found.policies,
        Err(error) => {
            out.note(format_args!("warning: cannot check the retention policies: {error}"));
            return None;
        }
    };
    shards
        .filter_map(|shard| longest_match(&policies, shard))
        .find(|policy| !policy.keeps_all())
        .map(describe::effect)
}

fn warn_if_pattern(out: Output, prefix: &str) {
    let advice = if prefix.contains('*') || prefix.ends_with('%') {
        "remove the wildcard"
    } else if prefix.contains(',') {
        "for several prefixes, set a policy for each"
    } else {
        return;
    };
    out.note(format_args!("warning: the shard prefix {} is matched literally; {advice}", Name(prefix)));
}

/// Prints nothing if no RW responds within the client's short timeout for a status.
async fn warn_if_unenforced(out: Output, client: &Client) {
    let reports = client.status().await.into_iter().filter_map(|(_, report)| report.ok());
    let rw = reports.filter(|report| report.retention.is_some()).max_by_key(|report| report.epoch);
    // This ignores the RW's count of policies, which can lag behind a `set`.
    let Some(retention) = rw.and_then(|rw| rw.retention) else { return };
    if let Some(why) = retention.why_unenforced() {
        out.note(format_args!("warning: retention policies are not enforced: {why}"));
    } else if let Some(why) = retention.clock_doubt {
        out.note(format_args!(
            "warning: age limits count only running time: {why}; see `headwater retention confirm-clock --help`"
        ));
    }
}
