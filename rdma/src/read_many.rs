//! The future of [`Link::read_many`](crate::Link::read_many).

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::sync::oneshot;

use crate::{LinkError, Read, poll_result};

/// Several reads in flight: a future of their values, in the order requested. It fails if any read fails.
#[must_use = "the future returns the values"]
pub struct ReadMany(Progress);

enum Progress {
    Separate { reads: Vec<Read>, values: Vec<u64> },
    Batched(oneshot::Receiver<Result<Vec<u64>, LinkError>>),
}

impl ReadMany {
    pub(crate) fn separate(reads: Vec<Read>) -> ReadMany {
        ReadMany(Progress::Separate { values: Vec::with_capacity(reads.len()), reads })
    }

    pub(crate) fn batched(values: oneshot::Receiver<Result<Vec<u64>, LinkError>>) -> ReadMany {
        ReadMany(Progress::Batched(values))
    }
}

impl Future for ReadMany {
    type Output = Result<Vec<u64>, LinkError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        match &mut self.0 {
            Progress::Batched(values) => poll_result(values, cx),
            Progress::Separate { reads, values } => {
                while let Some(read) = reads.get_mut(values.len()) {
                    values.push(ready!(Pin::new(read).poll(cx))?);
                }
                Poll::Ready(Ok(std::mem::take(values)))
            }
        }
    }
}
