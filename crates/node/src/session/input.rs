//! Charges a session's large input buffer to the node's memory for requests.

use bytes::{Buf, BytesMut};
use headwater_protocol::frame;

use super::{KEPT_BYTES, Session};
use crate::Service;

impl<S: Service> Session<S> {
    /// Charges `input`, or rejects the large request at its start and frees the buffer.
    #[cold]
    pub(super) fn charge_input(&mut self, input: &mut BytesMut) {
        let large = frame::oversized(input, KEPT_BYTES).filter(|_| self.pass_over == 0);
        // Decoding copies the request twice: into its entries, and into its log record.
        let copies = large.map_or(0, |(_, bytes)| 2 * bytes.min(input.capacity()));
        let Err(error) = self.charge.raise_to((input.capacity() + copies) as u64) else { return };
        if let Some((id, bytes)) = large {
            self.refuse(id, error);
            let received = bytes.min(input.len());
            input.advance(received);
            self.pass_over = bytes - received;
        }
        *input = BytesMut::from(&input[..]);
        self.charge.release();
    }
}
