use clap::Args;
use headwater_client::{Cas, ClientError, ReadFrom};
use headwater_protocol::text::Name;
use headwater_protocol::{Lsn, Seqno, ShardName};
use serde_json::json;

use crate::cluster::{self, ClusterArgs, WriteArgs, shard_name};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::input::DataArgs;
use crate::output::Output;

/// Arguments of `cas`.
#[derive(Args, Debug)]
pub(crate) struct CasArgs {
    /// Shard name
    #[arg(value_parser = shard_name)]
    shard: ShardName,
    /// Seqno of the current head, or `none` to create the shard
    #[arg(long, value_name = "SEQNO|none", value_parser = expected)]
    expected: Expected,
    #[command(flatten)]
    data: DataArgs,
    #[command(flatten)]
    write: WriteArgs,
}

/// A head, or none. A type of its own because clap takes an `Option` for a flag that may be left out.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Expected(Option<Seqno>);

fn expected(text: &str) -> Result<Expected, String> {
    // `null` is how --json prints a missing head.
    match headwater_settings::keyword(text, &["none", "null"]) {
        Ok(_) => Ok(Expected(None)),
        Err(_) => cluster::seqno(text)
            .map(|seqno| Expected(Some(seqno)))
            .map_err(|e| format!("{e}; pass `none` to create the shard")),
    }
}

/// Writes an entry if the shard's head is the expected one.
pub(crate) async fn run(out: Output, cluster: &ClusterArgs, args: CasArgs) -> Result<Exit, Failure> {
    let data = args.data.read()?;
    let client = args.write.client(cluster, ReadFrom::Replicas).await?;
    let shard = &args.shard;
    let name = Name(shard.as_str());
    let cas = client.compare_and_set(shard, args.expected.0, data).await;
    let cas = cas.map_err(|error| failed(shard, args.expected.0, error))?;
    match cas {
        Cas::Committed(seqno, lsn) => committed(out, shard, seqno, lsn),
        Cas::Mismatch { head, lsn } => {
            let json = json!({ "shard": shard, "committed": false, "head": head, "lsn": lsn });
            Ok(out.outcome(Exit::Mismatch, &json, || match head {
                Some(head) => format!("not written: the head of {name} is {head}"),
                None => format!("not written: {name} does not exist; pass --expected none to create it"),
            }))
        }
    }
}

/// A failed compare-and-set. If its outcome is unknown, the message says how to settle it.
pub(crate) fn failed(shard: &ShardName, expected: Option<Seqno>, error: ClientError) -> Failure {
    let failure = Failure::shard(shard)(error);
    let Some(seqno) = expected.map_or(Some(Seqno::ZERO), Seqno::next) else { return failure };
    let expected = expected.map_or_else(|| "none".into(), |head| head.to_string());
    let advice = format!(
        "The entry can only become seqno {seqno}. To settle it, run `cas --expected {expected}` with the same shard \
         and data, which cannot write it twice. After a mismatch, compare entry {seqno} with your data"
    );
    failure.if_unknown(advice, Some(seqno))
}

/// Reports a committed write.
pub(crate) fn committed(out: Output, shard: &ShardName, seqno: Seqno, lsn: Lsn) -> Result<Exit, Failure> {
    let json = json!({ "shard": shard, "committed": true, "seqno": seqno, "lsn": lsn });
    Ok(out
        .outcome(Exit::Done, &json, || format!("written: {} is at {seqno}; LSN {lsn}", Name(shard.as_str()))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_expected_head_is_a_number_or_none() {
        for none in ["none", "None", "null"] {
            assert_eq!(expected(none).unwrap(), Expected(None));
        }
        assert_eq!(expected("7").unwrap(), Expected(Some(Seqno::new(7).unwrap())));
        for wrong in ["no", "", "-1", "1.5", "9223372036854775808"] {
            assert!(expected(wrong).unwrap_err().contains("none"), "{wrong}");
        }
    }
}
