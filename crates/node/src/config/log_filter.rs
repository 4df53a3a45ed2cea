//! The syntax of the setting `log`.
//!
//! `EnvFilter` reads any unknown word as a module name, and then logs nothing.

use headwater_settings::{InvalidValue, is_off};
use tracing::level_filters::LevelFilter;
use tracing_subscriber::EnvFilter;

/// Headwater's crates in a node, without the prefix `headwater_`.
const CRATES: &str = "archive attach client coordination failover forward http node pg protocol rdma \
    replica ro_node rw_node security server settings shard_log storage sync timestamp wal";
/// The prefixes of the libraries that log.
const LIBRARIES: &str =
    "axum h2 hyper mio object_store opentelemetry pgwire reqwest rustls sqlparser tokio tonic tower tracing";

/// A filter that selects some log lines, unless it is explicitly off.
pub(crate) struct LogFilter {
    /// In the syntax of `EnvFilter`.
    pub(crate) directives: String,
    /// The targets that match no crate.
    pub(crate) unknown: Vec<String>,
}

impl LogFilter {
    pub(crate) fn parse(text: &str) -> Result<LogFilter, InvalidValue> {
        let expected = "off, error, warn, info, debug, trace, or a filter such as warn,headwater_wal=debug";
        let invalid = || InvalidValue::expected(expected, text);
        let (mut directives, mut unknown, mut selects) = (Vec::new(), Vec::new(), false);
        // Whether the filter selects only libraries or partial names, which may never log.
        let mut selects_other = false;
        for directive in text.split(',').map(str::trim).filter(|directive| !directive.is_empty()) {
            if directive.contains('[') {
                // Selects by span or field.
                selects = true;
                directives.push(directive.to_owned());
            } else if let Some(level) = level(directive) {
                selects |= level != LevelFilter::OFF;
                directives.push(level.to_string());
            } else {
                let (target, word) = directive.split_once('=').unwrap_or((directive, ""));
                let target = target.trim().to_ascii_lowercase().replace('-', "_");
                let level = level(word).ok_or_else(invalid)?;
                directives.push(format!("{target}={level}"));
                match is_known(&target) {
                    true if is_own(&target) => selects |= level != LevelFilter::OFF,
                    true => selects_other |= level != LevelFilter::OFF,
                    false => unknown.push(target),
                }
            }
        }
        if !selects && !selects_other && !unknown.is_empty() {
            return Err(invalid());
        }
        // A filter such as `h2=off` or `h2=debug` only makes exceptions to the default level.
        if !selects && !directives.iter().any(|directive| directive == "off") {
            directives.insert(0, "info".into());
        }
        let directives = directives.join(",");
        EnvFilter::try_new(&directives).map_err(|_| invalid())?;
        Ok(LogFilter { directives, unknown })
    }
}

fn level(word: &str) -> Option<LevelFilter> {
    match &*word.trim().to_ascii_lowercase() {
        "" => Some(LevelFilter::TRACE),
        "warning" => Some(LevelFilter::WARN),
        "err" | "fatal" | "critical" => Some(LevelFilter::ERROR),
        word if is_off(word) => Some(LevelFilter::OFF),
        word => word.parse().ok(),
    }
}

/// Whether `target` is all of Headwater, one of its crates or a module of one.
fn is_own(target: &str) -> bool {
    let name = target.split("::").next().unwrap_or(target);
    name == "headwater" || CRATES.split(' ').any(|own| name.strip_prefix("headwater_") == Some(own))
}

/// Whether `target` is a prefix or a module of one of [`CRATES`], or starts with one of [`LIBRARIES`].
fn is_known(target: &str) -> bool {
    let matches = |path: String| path.starts_with(target) || target.starts_with(&path);
    target.starts_with("headwater") && CRATES.split(' ').any(|name| matches(format!("headwater_{name}::")))
        || LIBRARIES.split(' ').any(|library| target.starts_with(library))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_replication_crates_can_be_selected() {
        for text in ["headwater_replica=debug", "headwater_storage=debug"] {
            let filter = LogFilter::parse(text).unwrap();
            assert_eq!((filter.directives.as_str(), filter.unknown.len()), (text, 0));
        }
    }
}
