use std::io::{self, IoSlice, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::os::fd::AsFd;
use std::sync::Arc;

use parking_lot::Mutex;
use rustls::Connection;

/// The size of one socket read. It fits a full TLS record, which can only be decrypted once it is complete.
const READ_BYTES: usize = 18 << 10;

type Receive = fn(&TcpStream, &mut [u8]) -> io::Result<usize>;

/// A blocking connection, with or without TLS. One thread may read while others write.
pub struct Wire {
    pub(crate) socket: Arc<TcpStream>,
    tls: Option<Box<Tls>>,
    #[cfg(feature = "server")]
    access: Option<Arc<crate::Access>>,
}

/// The TLS state that a reader and the writers share.
///
/// # Lock order
///
/// A reader locks `incoming`, then `connection`. A writer locks `outgoing`, then `connection`. No thread
/// holds both `incoming` and `outgoing`.
///
/// # Invariants
///
/// - `connection` is never held during socket I/O. So a blocked read does not block a write, or vice versa.
/// - A reader holds `incoming` from the socket read through decryption, so records are decrypted in the order
///   in which they arrived.
/// - A writer holds `outgoing` from encryption through the socket write, so records are sent in the order in
///   which they were encrypted, and never interleave.
/// - Only writers send. A TLS message that a read queues, such as a key update, goes out with the next write.
struct Tls {
    connection: Mutex<Connection>,
    /// Ciphertext that was read from the socket and not yet passed to `connection`.
    incoming: Mutex<Vec<u8>>,
    /// Ciphertext that is being written to the socket. Empty whenever it is unlocked.
    outgoing: Mutex<Vec<u8>>,
}

impl From<TcpStream> for Wire {
    fn from(socket: TcpStream) -> Wire {
        Wire::new(socket.into(), None)
    }
}

impl Wire {
    fn new(socket: Arc<TcpStream>, tls: Option<Box<Tls>>) -> Wire {
        Wire {
            socket,
            tls,
            #[cfg(feature = "server")]
            access: None,
        }
    }

    /// Shuts the connection down if `access` is revoked.
    #[cfg(feature = "server")]
    pub fn set_access(&mut self, access: Arc<crate::Access>) {
        let socket = Arc::downgrade(&self.socket);
        access.on_revoke(move || drop(socket.upgrade().map(|socket| socket.shutdown(Shutdown::Both))));
        self.access = Some(access);
    }

    /// The peer's access. A link that outlives this connection must end with it too.
    #[cfg(feature = "server")]
    pub fn access(&self) -> Option<Arc<crate::Access>> {
        self.access.clone()
    }

    /// Wraps a TLS connection that has completed its handshake.
    pub(crate) fn encrypted(socket: impl Into<Arc<TcpStream>>, mut connection: Connection) -> Wire {
        // rustls must accept a write of any size. `Tls::write` drains its buffer before it returns.
        connection.set_buffer_limit(None);
        let (incoming, outgoing) = Default::default();
        Wire::new(
            socket.into(),
            Some(Box::new(Tls { connection: Mutex::new(connection), incoming, outgoing })),
        )
    }

    /// The underlying socket, for setting timeouts or polling.
    pub fn socket(&self) -> &TcpStream {
        &self.socket
    }

    /// The underlying socket if the connection has no TLS, so that data may bypass this type.
    pub fn plaintext_socket(&self) -> Option<&TcpStream> {
        self.tls.is_none().then_some(&self.socket)
    }

    /// Like `read`, but `receive` reads the socket. If that fails with `WouldBlock`, the call can be repeated.
    pub fn read_with(&self, buffer: &mut [u8], receive: Receive) -> io::Result<usize> {
        match &self.tls {
            None => receive(&self.socket, buffer),
            Some(tls) => tls.read(&self.socket, buffer, receive),
        }
    }

    /// Shuts the connection down and wakes blocked calls. Fails if it is already closed.
    pub fn shutdown(&self) -> io::Result<()> {
        self.socket.shutdown(Shutdown::Both)
    }

    /// Appends to `outgoing` the bytes that writing `parts` would send. The caller must send them in order, and be the
    /// connection's only writer.
    pub fn encode(&self, parts: &[IoSlice<'_>], outgoing: &mut Vec<u8>) -> io::Result<()> {
        match &self.tls {
            None => parts.iter().try_for_each(|part| outgoing.write_all(part)),
            Some(tls) => tls.encrypt(parts, outgoing),
        }
    }
}

impl Read for &Wire {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.read_with(buffer, |mut socket, buffer| socket.read(buffer))
    }
}

impl Write for &Wire {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match &self.tls {
            None => self.socket().write(bytes),
            Some(tls) => tls.write(&self.socket, &[IoSlice::new(bytes)]),
        }
    }

    fn write_vectored(&mut self, parts: &[IoSlice<'_>]) -> io::Result<usize> {
        match &self.tls {
            None => send_vectored(&self.socket, parts),
            Some(tls) => tls.write(&self.socket, parts),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Unlike `write_vectored` on a socket, this raises no SIGPIPE, which by default ends the process.
pub fn send_vectored(socket: &impl AsFd, parts: &[IoSlice<'_>]) -> io::Result<usize> {
    let parts = &parts[..parts.len().min(libc::UIO_MAXIOV as usize)];
    socket2::SockRef::from(socket).send_vectored_with_flags(parts, libc::MSG_NOSIGNAL)
}

impl Read for Wire {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        (&*self).read(buffer)
    }
}

impl Write for Wire {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        (&*self).write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Tls {
    fn read(&self, socket: &TcpStream, buffer: &mut [u8], receive: Receive) -> io::Result<usize> {
        let mut incoming = self.incoming.lock();
        loop {
            if let Some(read) = self.decrypt(&mut incoming, buffer)? {
                return Ok(read);
            }
            let before = incoming.len();
            incoming.resize(before + READ_BYTES, 0);
            let more = receive(socket, &mut incoming[before..]);
            incoming.truncate(before + *more.as_ref().unwrap_or(&0));
            if more? == 0 {
                return Ok(0);
            }
        }
    }

    /// Decrypts into `buffer`, and returns the number of bytes. `None` if more ciphertext is needed.
    fn decrypt(&self, incoming: &mut Vec<u8>, buffer: &mut [u8]) -> io::Result<Option<usize>> {
        let mut connection = self.connection.lock();
        loop {
            match connection.reader().read(buffer) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                read => return read.map(Some),
            }
            if incoming.is_empty() {
                return Ok(None);
            }
            let used = connection.read_tls(&mut &incoming[..])?;
            incoming.drain(..used);
            connection
                .process_new_packets()
                .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
        }
    }

    /// Encrypts and sends all of `parts`. There are no short writes, because encrypted data cannot be handed
    /// back to the caller. After an error, even a timeout, the unsent ciphertext is lost and the connection
    /// must be closed.
    fn write(&self, mut socket: &TcpStream, parts: &[IoSlice<'_>]) -> io::Result<usize> {
        let mut outgoing = self.outgoing.lock();
        self.encrypt(parts, &mut outgoing)?;
        let sent = socket.write_all(&outgoing);
        outgoing.clear();
        sent.map(|()| parts.iter().map(|part| part.len()).sum())
    }

    /// Appends the ciphertext of `parts` to `outgoing`.
    fn encrypt(&self, parts: &[IoSlice<'_>], outgoing: &mut Vec<u8>) -> io::Result<()> {
        let mut connection = self.connection.lock();
        for part in parts {
            connection.writer().write_all(part)?;
        }
        while connection.wants_write() {
            connection.write_tls(outgoing)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;
    use std::sync::{Arc, mpsc};
    use std::thread;
    use std::time::Duration;

    use headwater_protocol::frame::{CLIENT, OPENING_BYTES, opening};
    use rustls::{ServerConfig, ServerConnection};

    use super::*;
    use crate::{HandshakeError, Identity, negotiate_blocking};

    /// A client's identity, and a server whose certificate it trusts.
    fn trusted_server() -> (Identity, Connection) {
        let dir = tempfile::tempdir().unwrap();
        let made = rcgen::generate_simple_self_signed(["localhost".into()]).unwrap();
        std::fs::write(dir.path().join("cert"), made.cert.pem()).unwrap();
        let identity = Identity::default().trusting(&dir.path().join("cert")).unwrap();
        let key = rustls::pki_types::PrivateKeyDer::try_from(made.signing_key.serialize_der()).unwrap();
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let server =
            ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
        let server =
            server.with_no_client_auth().with_single_cert(vec![made.cert.der().clone()], key).unwrap();
        (identity, ServerConnection::new(Arc::new(server)).unwrap().into())
    }

    fn sockets() -> (TcpStream, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        (TcpStream::connect(listener.local_addr().unwrap()).unwrap(), listener.accept().unwrap().0)
    }

    /// Runs the client's handshake, and fails the test if it hangs.
    fn greet(socket: TcpStream, identity: Identity) -> Result<Wire, HandshakeError> {
        let (sender, result) = mpsc::channel();
        thread::spawn(move || {
            drop(sender.send(negotiate_blocking(socket, "localhost:1", CLIENT, &identity)))
        });
        result.recv_timeout(Duration::from_secs(30)).expect("the handshake hangs")
    }

    /// The two ends of an encrypted connection. The sockets have no timeout, so no step may rely on one.
    fn pair() -> (Wire, Wire) {
        let ((identity, mut server), (near, mut far)) = (trusted_server(), sockets());
        let far = thread::spawn(move || {
            server.complete_io(&mut far).unwrap();
            let mut far = Wire::encrypted(far, server);
            far.read_exact(&mut [0; OPENING_BYTES]).unwrap();
            far.write_all(&opening(CLIENT)).unwrap();
            far
        });
        (greet(near, identity).unwrap(), far.join().unwrap())
    }

    #[test]
    fn the_handshake_times_out_if_the_peer_stalls_during_or_after_tls() {
        for completes_tls in [false, true] {
            let ((identity, mut server), (near, mut far)) = (trusted_server(), sockets());
            near.set_read_timeout(Some(Duration::from_millis(200))).unwrap();
            let far = thread::spawn(move || {
                if completes_tls {
                    // On a slow machine the client times out first, which is the other case.
                    let _ = server.complete_io(&mut far);
                }
                far
            });
            let error = greet(near, identity).err().unwrap();
            assert!(error.to_string().contains("the handshake timed out"), "{error}");
            far.join().unwrap();
        }
    }

    /// Both sides write more than the socket buffers hold, so this deadlocks if a blocked write blocks reads.
    #[test]
    fn one_thread_reads_while_another_writes() {
        const BYTES: usize = 8 << 20;
        let byte = |at: usize| (at / 7) as u8;
        let (left, right) = pair();
        thread::scope(|threads| {
            for wire in [&left, &right] {
                threads.spawn(move || {
                    let data: Vec<u8> = (0..BYTES).map(byte).collect();
                    for part in data.chunks(100_003) {
                        { wire }.write_all(part).unwrap();
                    }
                });
                threads.spawn(move || {
                    let (mut buffer, mut at) = (vec![0; 5000], 0);
                    while at < BYTES {
                        let read = { wire }.read(&mut buffer).unwrap();
                        assert!(read > 0 && (0..read).all(|i| buffer[i] == byte(at + i)), "at {at}");
                        at += read;
                    }
                });
            }
        });
        left.shutdown().unwrap();
        assert_eq!((&right).read(&mut [0]).unwrap(), 0);
    }

    #[test]
    #[allow(unsafe_code)]
    fn writing_to_a_closed_connection_raises_no_sigpipe() {
        // A blocked signal stays pending, although the process ignores it.
        let mut signals = std::mem::MaybeUninit::<libc::sigset_t>::zeroed();
        // SAFETY: the set is initialized.
        unsafe { libc::sigaddset(signals.as_mut_ptr(), libc::SIGPIPE) };
        // SAFETY: the set is initialized, and the previous mask is not requested.
        let error = unsafe { libc::pthread_sigmask(libc::SIG_BLOCK, signals.as_ptr(), std::ptr::null_mut()) };
        assert_eq!(error, 0);

        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let wire = Wire::from(TcpStream::connect(listener.local_addr().unwrap()).unwrap());
        wire.shutdown().unwrap();
        for written in [(&wire).write(b"x"), (&wire).write_vectored(&[IoSlice::new(b"x")])] {
            assert_eq!(written.unwrap_err().kind(), io::ErrorKind::BrokenPipe);
        }
        assert!(
            negotiate_blocking(
                Arc::into_inner(wire.socket).unwrap(),
                "localhost:1",
                CLIENT,
                &trusted_server().0
            )
            .is_err()
        );
        let status = std::fs::read_to_string("/proc/thread-self/status").unwrap();
        assert!(status.contains("SigPnd:\t0000000000000000"), "{status}");
    }
}
