//! Converts results to the classes of `headwater/_types.py`.

use std::time::Duration;

use headwater_client::{
    Appended, ChangeKind, Effect, Entry, EntryMeta, FeedBatch, FeedChange, Lsn, RetentionPolicy, Seqno,
    ShardInfo, ShardName, Truncated,
};
use headwater_embedded::ReplicaStatus;
use pyo3::IntoPyObjectExt;
use pyo3::prelude::*;
use pyo3::sync::PyOnceLock;
use pyo3::types::PyString;

use crate::errors::HeadwaterError;

pub(crate) type Object<'py> = PyResult<Bound<'py, PyAny>>;

/// A result that is computed without the GIL, and converted with it.
pub(crate) trait Output: Send + 'static {
    fn into_python(self, py: Python<'_>) -> Object<'_>;
}

pub(crate) type TimedEntry = (Entry, Option<EntryMeta>);
pub(crate) type TimedShard = (ShardInfo, Option<EntryMeta>);

pub(crate) struct Page<T> {
    pub(crate) items: Vec<T>,
    pub(crate) lsn: Lsn,
    pub(crate) more: bool,
}

pub(crate) struct Committed(pub(crate) Lsn, pub(crate) Vec<Effect>);

/// What a feed or watch delivers.
pub(crate) enum Item {
    Batch(FeedBatch),
    Entry(TimedEntry),
    Change(FeedChange),
    Complete(Lsn),
}

/// A class whose instances are created by filling their slots.
///
/// Its `__init__` would run bytecode, which can yield the GIL. At exit, CPython before 3.14 ends a daemon thread at
/// that point by unwinding its stack, and that aborts the process if the stack has Rust frames.
struct Class {
    class: Py<PyAny>,
    allocate: Py<PyAny>,
    slots: Vec<Py<PyString>>,
}

impl Class {
    fn import(py: Python<'_>, name: &str) -> PyResult<Class> {
        let class = py.import("headwater._types")?.getattr(name)?;
        let slots = class.getattr("__slots__")?.try_iter()?.map(|slot| Ok(slot?.cast_into()?.unbind()));
        Ok(Class {
            slots: slots.collect::<PyResult<_>>()?,
            allocate: class.getattr("__new__")?.unbind(),
            class: class.unbind(),
        })
    }

    fn instantiate<'py>(&self, py: Python<'py>, fields: &[Bound<'py, PyAny>]) -> Object<'py> {
        debug_assert_eq!(fields.len(), self.slots.len());
        let object = self.allocate.bind(py).call1((&self.class,))?;
        self.slots.iter().zip(fields).try_for_each(|(slot, field)| object.setattr(slot, field))?;
        Ok(object)
    }
}

macro_rules! new {
    ($py:ident, $class:ident($($field:expr),* $(,)?)) => {{
        static CLASS: PyOnceLock<Class> = PyOnceLock::new();
        let class = CLASS.get_or_try_init($py, || Class::import($py, stringify!($class)))?;
        class.instantiate($py, &[$($field.into_bound_py_any($py)?),*])
    }};
}

macro_rules! outputs {
    ($py:ident: $($([$item:ident])? $value:ident: $type:ty => $convert:expr,)*) => {$(
        impl$(<$item: Output>)? Output for $type {
            fn into_python(self, $py: Python<'_>) -> Object<'_> {
                let $value = self;
                $convert
            }
        }
    )*};
}

outputs! { py:
    _unit: () => Ok(py.None().into_bound(py)),
    flag: bool => flag.into_bound_py_any(py),
    object: Py<PyAny> => Ok(object.into_bound(py)),
    name: ShardName => name.as_str().into_bound_py_any(py),
    [T] option: Option<T> => option.map_or_else(|| ().into_python(py), |value| value.into_python(py)),
    [T] items: Vec<T> => {
        items.into_iter().map(|item| item.into_python(py)).collect::<PyResult<Vec<_>>>()?.into_bound_py_any(py)
    },
    [T] page: Page<T> => {
        let list = new!(py, Page(page.lsn.get(), page.more))?;
        list.call_method1("extend", (page.items.into_python(py)?,))?;
        Ok(list)
    },
    timed: TimedEntry => {
        let (entry, (lsn, step, time_ms)) = (timed.0, fields(timed.1));
        new!(py, Entry(entry.seqno.get(), &*entry.data, lsn, step, time_ms))
    },
    item: (ShardName, Entry) => (item.0.as_str(), (item.1, None).into_python(py)?).into_bound_py_any(py),
    timed: TimedShard => {
        let (ShardInfo { name, lo, head, lsn, data_bytes, deleted, head_data, .. }, meta) = timed;
        let entry = head_data.map(|data| (Entry { seqno: head, data }, meta)).into_python(py)?;
        new!(py, Shard(name.as_str(), lo.get(), head.get(), lsn.get(), data_bytes, deleted, entry))
    },
    written: (Seqno, Lsn) => new!(py, Written(written.0.get(), written.1.get(), false)),
    written: Appended => new!(py, Written(written.seqno.get(), written.lsn.get(), written.repeated)),
    result: Truncated => new!(py, Removed(result.removed, result.lsn.get())),
    commit: Committed => new!(py, Committed(commit.0.get(), commit.1.into_python(py)?)),
    effect: Effect => match effect {
        Effect::Appended(seqno) => seqno.get().into_bound_py_any(py),
        Effect::Removed(count) => count.into_bound_py_any(py),
        other => Err(unsupported(other)),
    },
    change: FeedChange => {
        let kind = match change.kind {
            ChangeKind::Append => "append",
            ChangeKind::Truncate => "truncate",
            ChangeKind::Delete => "delete",
            other => return Err(unsupported(other)),
        };
        let (lsn, step, time_ms) = fields(change.meta);
        new!(py, Change(kind, change.shard.as_str(), change.seqno.get(), &*change.data, lsn, step, time_ms))
    },
    item: Item => match item {
        Item::Batch(FeedBatch { changes, position, caught_up, .. }) => {
            new!(py, Batch(changes.into_python(py)?, position.to_string(), caught_up))
        }
        Item::Entry(entry) => entry.into_python(py),
        Item::Change(change) => change.into_python(py),
        Item::Complete(lsn) => new!(py, Complete(lsn.get())),
    },
    policy: RetentionPolicy => {
        let max_age = policy.max_age_ms.map(Duration::from_millis);
        let tombstone_age = policy.tombstone_age_ms.map(Duration::from_millis);
        new!(py, RetentionPolicy(policy.prefix, policy.max_entries, policy.max_bytes, max_age, tombstone_age))
    },
    status: ReplicaStatus => new!(py, ReplicaStatus(
        status.problem,
        status.rw,
        status.transport,
        serde_json::json!(status.read_lease).as_str(),
        status.applied.get(),
        status.memory_bytes,
        status.local_reads,
        status.remote_reads,
    )),
}

fn fields(meta: Option<EntryMeta>) -> (Option<u64>, Option<u16>, Option<u64>) {
    meta.map(|meta| (Some(meta.lsn.get()), Some(meta.step), Some(meta.time_ms))).unwrap_or_default()
}

/// The error for a variant that the Rust client has gained.
pub(crate) fn unsupported(result: impl std::fmt::Debug) -> PyErr {
    HeadwaterError::new_err(format!("the Python package cannot represent this result: {result:?}"))
}
