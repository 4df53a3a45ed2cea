//! Converts and validates arguments.

use std::time::Duration;

use headwater_client::{Bytes, CommitMode, Consistency, FeedStart, Lsn, PrefixCursor, Seqno, ShardName};
use pyo3::buffer::PyBuffer;
use pyo3::prelude::*;
use pyo3::types::PyDateTime;

use crate::errors::invalid;

/// A valid argument.
pub(crate) struct Arg<T>(pub(crate) T);

macro_rules! arguments {
    ($value:ident: $($type:ty => $convert:expr,)*) => {$(
        impl FromPyObject<'_, '_> for Arg<$type> {
            type Error = PyErr;

            fn extract($value: Borrowed<'_, '_, PyAny>) -> PyResult<Self> {
                $convert.map(Arg)
            }
        }
    )*};
}

arguments! { value:
    ShardName => ShardName::new(value.extract()?).map_err(invalid),
    Seqno => Seqno::new(unsigned(&value)?).map_err(invalid),
    Lsn => unsigned(&value).map(Lsn::new),
    u64 => unsigned(&value),
    Bytes => PyBuffer::<u8>::get(&value)?.to_vec(value.py()).map(Bytes::from),
    CommitMode => value.extract::<&str>()?.parse().map_err(invalid),
}

fn unsigned(value: &Bound<'_, PyAny>) -> PyResult<u64> {
    let number: i128 = value.extract()?;
    number.try_into().map_err(|_| invalid(format!("expected an integer from 0 to 2**64 - 1, not {number}")))
}

pub(crate) fn level(consistency: &str) -> PyResult<Consistency> {
    consistency.parse().map_err(invalid)
}

pub(crate) fn seconds(timeout: f64) -> PyResult<Duration> {
    let valid = Duration::try_from_secs_f64(timeout).ok().filter(|timeout| !timeout.is_zero());
    valid.ok_or_else(|| {
        invalid(format!("`timeout` must be a finite number of seconds above 0, not {timeout}"))
    })
}

const ONE_START: &str = "pass either `after` or `since`, not both";

pub(crate) fn feed_start(
    after: Option<Bound<'_, PyAny>>,
    since: Option<Bound<'_, PyAny>>,
) -> PyResult<FeedStart> {
    Ok(match (after, since) {
        (None, None) => FeedStart::Beginning,
        (Some(after), None) => match after.extract::<&str>() {
            Ok(position) => FeedStart::After(position.parse().map_err(invalid)?),
            Err(_) => FeedStart::AfterLsn(Lsn::new(unsigned(&after)?)),
        },
        (None, Some(since)) if since.eq("now")? => FeedStart::Now,
        (None, Some(since)) => {
            if !since.is_instance_of::<PyDateTime>() || since.call_method0("utcoffset")?.is_none() {
                return Err(invalid("`since` must be \"now\" or a datetime with a time zone"));
            }
            // The cast turns a time before 1970 into 0.
            let micros = (since.call_method0("timestamp")?.extract::<f64>()? * 1e6).round() as u64;
            FeedStart::Since(micros / 1000)
        }
        (Some(_), Some(_)) => return Err(invalid(ONE_START)),
    })
}

pub(crate) fn prefix_cursor(
    prefix: &str,
    after: Option<&str>,
    since: Option<&str>,
) -> PyResult<PrefixCursor> {
    match (after, since) {
        (None, None) => Ok(PrefixCursor::new(prefix)),
        (Some(position), None) => match serde_json::from_str::<PrefixCursor>(position) {
            Ok(cursor) if cursor.prefix() == prefix => Ok(cursor),
            Ok(cursor) => Err(invalid(format!("`after` belongs to the prefix {:?}", cursor.prefix()))),
            Err(error) => Err(invalid(format!("`after` is not the position of a prefix watch: {error}"))),
        },
        (None, Some("now")) => Ok(PrefixCursor::from_now(prefix)),
        (None, Some(_)) => Err(invalid("`since` must be \"now\"; use a feed to start at another time")),
        (Some(_), Some(_)) => Err(invalid(ONE_START)),
    }
}
