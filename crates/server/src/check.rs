//! `--check-config`: finds the settings that would prevent a start, beside a running node and without changing anything.

use std::path::Path;

use headwater_archive::Archive;
use headwater_node::check_host;
use headwater_node::config::ConfigError;
use tracing::warn;

use crate::Program;
use crate::config::Config;
use crate::coordinate::check_etcd;
use crate::error::RunError;

/// The checks that depend on the program. Every start runs them too.
pub(crate) fn check_program(program: Program, config: &Config) -> Result<(), ConfigError> {
    if program == Program::Rw && !config.ro.is_voter() {
        return Err(ConfigError("voter: rw-node is always a voter; start ro-node instead".into()));
    }
    if program == Program::Rw && config.common.data_dir().is_none() {
        return Err(ConfigError(
            "data_dir: rw-node needs a data directory, such as --data-dir ./data".into(),
        ));
    }
    for (setting, why) in config.warnings() {
        warn!(setting, why, "suspicious setting");
    }
    Ok(())
}

/// Reads the files that the settings name. It contacts nothing, and does not open the data directory.
pub(crate) fn check_files(config: &Config) -> Result<(), RunError> {
    check_host(&config.common)?;
    if let Some(path) = config.common.data_dir().filter(|path| is_other_file(path)) {
        return Err(ConfigError(format!("data_dir: {} is not a directory", path.display())).into());
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| ConfigError(format!("cannot start a runtime: {error}")))?;
    runtime.block_on(check_etcd(config))?;
    if let Some(archive) = config.common.archive().map(Archive::open).transpose()?
        && let Err(why) = runtime.block_on(archive.check_directory())
    {
        warn!(setting = "archive", %why, "suspicious setting");
    }
    Ok(())
}

fn is_other_file(path: &Path) -> bool {
    path.exists() && !path.is_dir()
}
