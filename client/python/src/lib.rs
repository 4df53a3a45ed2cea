//! The extension module of the Python package. `docs/guides/python.md` is the guide, and `headwater/_native.pyi` has the
//! types.
//!
//! Each operation is one future, which the calling thread or asyncio task polls. A background thread runs connections
//! and timers. It never enters the interpreter, so it needs no GIL and cannot disturb the interpreter's exit.

mod errors;
mod arguments;
mod results;
mod process;
mod call;
mod asyncio;
mod runner;
mod commit;
mod connect;
mod backend;
mod reads;
mod source;
mod stream;
mod view;
mod client;

// The GIL keeps other threads out of this module's locks during a fork.
#[pyo3::pymodule(gil_used = true)]
mod _native {
    use pyo3::prelude::*;

    #[pymodule_export]
    use crate::{
        asyncio::{Call, Wakeups},
        client::{AsyncClient, BaseClient, Client},
        commit::Commit,
        stream::{AsyncStream, BaseStream, Stream},
        view::{Guard, RawHeadMap, RawView},
    };

    #[pymodule_init]
    fn init(module: &Bound<'_, PyModule>) -> PyResult<()> {
        module.add("HAS_VERBS", cfg!(feature = "verbs"))?;
        module.add("__version__", env!("CARGO_PKG_VERSION"))
    }
}
