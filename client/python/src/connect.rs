//! Converts the options of `connect`.

use std::path::PathBuf;
use std::time::Duration;

use headwater_client::{Identity, ReadFrom};
use headwater_embedded::{Choice, ReplicaOptions};
use pyo3::exceptions::PyTypeError;
use pyo3::prelude::*;

use crate::arguments::Arg;
use crate::errors::invalid;

pub(crate) fn nodes(nodes: &Bound<'_, PyAny>) -> PyResult<Vec<String>> {
    match nodes.extract::<&str>() {
        Ok(list) => Ok(list.split(',').map(|node| node.trim().into()).collect()),
        Err(_) => nodes.extract(),
    }
}

pub(crate) fn identity(
    user: Option<&str>,
    secret: Option<&str>,
    secret_file: Option<PathBuf>,
    tls_ca: Option<PathBuf>,
) -> PyResult<Identity> {
    let identity = match (user, secret, secret_file) {
        (None, None, None) => Identity::default(),
        (Some(user), Some(secret), None) => Identity::default().user(user, secret),
        (Some(user), None, Some(file)) => Identity::default().user_from_file(user, &file).map_err(invalid)?,
        _ => return Err(invalid("authentication needs `user`, and either `secret` or `secret_file`")),
    };
    match tls_ca {
        Some(file) => identity.trusting(&file).map_err(invalid),
        None => Ok(identity),
    }
}

pub(crate) fn read_from(text: &str) -> PyResult<ReadFrom> {
    match text {
        "replicas" => Ok(ReadFrom::Replicas),
        "rw" => Ok(ReadFrom::Rw),
        "named" => Ok(ReadFrom::Named),
        _ => Err(invalid(format!("`read_from` must be replicas, rw or named, not {text:?}"))),
    }
}

pub(crate) fn replica(value: Bound<'_, PyAny>) -> PyResult<ReplicaOptions> {
    if !value.is_instance(&value.py().import("headwater._types")?.getattr("ReplicaOptions")?)? {
        let message = format!("`replica` must be a ReplicaOptions or None, not {}", value.get_type().name()?);
        return Err(PyTypeError::new_err(message));
    }
    value.extract::<Replica>()?.options()
}

/// The attributes of `headwater.ReplicaOptions`.
#[derive(FromPyObject)]
struct Replica {
    prefixes: Vec<String>,
    newest: Option<Arg<u64>>,
    memory_bytes_max: Arg<u64>,
    transport: String,
    read_lease: bool,
    name: Option<String>,
    rdma: String,
    rdma_tos: Option<u8>,
    busy_poll: f64,
    background: bool,
    offline_reads: bool,
}

impl Replica {
    fn options(self) -> PyResult<ReplicaOptions> {
        let mut options = ReplicaOptions::default();
        options.prefixes = self.prefixes;
        options.newest = self.newest.map(|count| count.0);
        options.memory_bytes_max = self.memory_bytes_max.0;
        options.transport = match &*self.transport {
            "auto" => Choice::Auto,
            "shm" => Choice::Shm,
            "verbs" => Choice::Verbs,
            "tcp" => Choice::Tcp,
            other => {
                return Err(invalid(format!("`transport` must be auto, shm, verbs or tcp, not {other:?}")));
            }
        };
        options.read_lease = self.read_lease;
        options.name = self.name.unwrap_or(options.name);
        options.rdma = self.rdma;
        options.rdma_tos = self.rdma_tos;
        options.busy_poll = Duration::try_from_secs_f64(self.busy_poll)
            .map_err(|_| invalid(format!("`busy_poll` must be 0 to 1 seconds, not {}", self.busy_poll)))?;
        (options.background, options.offline_reads) = (self.background, self.offline_reads);
        Ok(options)
    }
}
