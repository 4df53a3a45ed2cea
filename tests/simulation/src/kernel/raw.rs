//! Real system calls, which bypass the trap.

#![allow(unsafe_code, reason = "system calls are made here and nowhere else")]

use std::arch::global_asm;
use std::ffi::{CStr, CString};
use std::path::Path;
use std::sync::OnceLock;
use std::sync::atomic::AtomicU32;

use libc::{c_int, c_long, pollfd, sockaddr_un};

/// Arguments of a system call, as registers hold them.
pub(crate) type Args = [usize; 6];

// The one place whose system calls are not trapped: the filter knows it by the address behind the instruction.
global_asm!(
    ".globl headwater_system_call",
    "headwater_system_call:",
    "mov rax, rdi",
    "mov rdi, rsi",
    "mov rsi, rdx",
    "mov rdx, rcx",
    "mov r10, r8",
    "mov r8, r9",
    "mov r9, [rsp + 8]",
    "syscall",
    ".globl headwater_system_call_end",
    "headwater_system_call_end:",
    "ret",
);

unsafe extern "C" {
    fn headwater_system_call(
        number: c_long,
        a: usize,
        b: usize,
        c: usize,
        d: usize,
        e: usize,
        f: usize,
    ) -> isize;
    static headwater_system_call_end: u8;
}

/// The address by which the filter knows our own calls.
pub(crate) fn our_address() -> u64 {
    &raw const headwater_system_call_end as u64
}

/// Makes a system call. Gives what the kernel gives: a negative error number, or a result.
///
/// # Safety
/// That of the call: what its arguments point to is there, and may be written where the call writes.
pub(crate) unsafe fn call(number: c_long, [a, b, c, d, e, f]: Args) -> isize {
    // SAFETY: as the caller promises; the function keeps the C calling convention.
    unsafe { headwater_system_call(number, a, b, c, d, e, f) }
}

fn c_path(path: &Path) -> CString {
    CString::new(path.as_os_str().as_encoded_bytes()).expect("a path has no NUL")
}

/// How the polled files are; waits for nothing. A negative one is passed over.
pub(crate) fn poll(files: &mut [pollfd]) -> isize {
    // SAFETY: the kernel writes within the slice.
    unsafe { call(libc::SYS_poll, [files.as_mut_ptr() as usize, files.len(), 0, 0, 0, 0]) }
}

/// Whether a file is ready for `events`, or has failed.
pub(crate) fn is_ready(fd: c_int, events: i16) -> bool {
    poll(&mut [pollfd { fd, events, revents: 0 }]) > 0
}

pub(crate) fn close(fd: c_int) -> isize {
    // SAFETY: no memory is involved.
    unsafe { call(libc::SYS_close, [fd as usize, 0, 0, 0, 0, 0]) }
}

/// Sleeps until the word is no longer `value`, or somebody wakes it.
pub(crate) fn futex_wait(word: &AtomicU32, value: u32) {
    let op = (libc::FUTEX_WAIT | libc::FUTEX_PRIVATE_FLAG) as usize;
    // SAFETY: the word is there for as long as it is borrowed.
    unsafe { call(libc::SYS_futex, [word.as_ptr() as usize, op, value as usize, 0, 0, 0]) };
}

pub(crate) fn futex_wake(word: &AtomicU32) {
    let op = (libc::FUTEX_WAKE | libc::FUTEX_PRIVATE_FLAG) as usize;
    // SAFETY: the word is there for as long as it is borrowed.
    unsafe { call(libc::SYS_futex, [word.as_ptr() as usize, op, 1, 0, 0, 0]) };
}

/// Whether this process still has that thread.
pub(crate) fn has_thread(tid: i32) -> bool {
    // SAFETY: no memory is involved, and signal 0 is none.
    unsafe { call(libc::SYS_tgkill, [std::process::id() as usize, tid as usize, 0, 0, 0, 0]) == 0 }
}

pub(crate) fn thread_id() -> i32 {
    // SAFETY: no memory is involved.
    unsafe { call(libc::SYS_gettid, [0; 6]) as i32 }
}

pub(crate) fn yield_now() {
    // SAFETY: no memory is involved.
    unsafe { call(libc::SYS_sched_yield, [0; 6]) };
}

/// Has the kernel end the process when so much real time has gone by, s.
pub(crate) fn end_after(seconds: u32) {
    // SAFETY: no memory is involved.
    unsafe { call(libc::SYS_alarm, [seconds as usize, 0, 0, 0, 0, 0]) };
}

/// Ends the process, now.
pub(crate) fn exit(code: i32) -> ! {
    loop {
        // SAFETY: no memory is involved.
        unsafe { call(libc::SYS_exit_group, [code as usize, 0, 0, 0, 0, 0]) };
    }
}

/// A stream socket of this host, whose calls wait or do not.
pub(crate) fn stream_socket(waits: bool) -> c_int {
    let kind = libc::SOCK_STREAM | libc::SOCK_CLOEXEC | if waits { 0 } else { libc::SOCK_NONBLOCK };
    // SAFETY: no memory is involved.
    unsafe { call(libc::SYS_socket, [libc::AF_UNIX as usize, kind as usize, 0, 0, 0, 0]) as c_int }
}

/// An address that is no file, and that no other process has.
fn abstract_address(name: &str) -> (sockaddr_un, usize) {
    let mut address = sockaddr_un { sun_family: libc::AF_UNIX as u16, sun_path: [0; 108] };
    let name = format!("headwater-simulation/{}/{name}", std::process::id());
    for (to, from) in address.sun_path[1..].iter_mut().zip(name.bytes()) {
        *to = from as i8;
    }
    (address, 3 + name.len())
}

/// Has a socket take connections at a name.
pub(crate) fn listen(fd: c_int, name: &str) -> isize {
    let (address, bytes) = abstract_address(name);
    // SAFETY: the address is there, and as long as said.
    let bound = unsafe { call(libc::SYS_bind, [fd as usize, &raw const address as usize, bytes, 0, 0, 0]) };
    if bound < 0 {
        return bound;
    }
    // SAFETY: no memory is involved.
    unsafe { call(libc::SYS_listen, [fd as usize, 4096, 0, 0, 0, 0]) }
}

/// Connects a socket to who listens at a name.
pub(crate) fn connect(fd: c_int, name: &str) -> isize {
    let (address, bytes) = abstract_address(name);
    // SAFETY: the address is there, and as long as said.
    unsafe { call(libc::SYS_connect, [fd as usize, &raw const address as usize, bytes, 0, 0, 0]) }
}

/// Connects a socket of the program with us. Gives our end.
pub(crate) fn meet(fd: c_int) -> c_int {
    static MEETING: OnceLock<c_int> = OnceLock::new();
    let listener = *MEETING.get_or_init(|| {
        let listener = stream_socket(false);
        assert_eq!(listen(listener, "meeting"), 0, "a socket can listen");
        listener
    });
    assert_eq!(connect(fd, "meeting"), 0, "a socket can be connected");
    accept(listener)
}

/// The next connection of a listening socket, which waits for nothing either.
fn accept(fd: c_int) -> c_int {
    let flags = libc::SOCK_NONBLOCK | libc::SOCK_CLOEXEC;
    // SAFETY: nobody asks for the address.
    unsafe { call(libc::SYS_accept4, [fd as usize, 0, 0, flags as usize, 0, 0]) as c_int }
}

pub(crate) fn receive(fd: c_int, bytes: &mut [u8]) -> isize {
    let args = [fd as usize, bytes.as_mut_ptr() as usize, bytes.len(), libc::MSG_DONTWAIT as usize, 0, 0];
    // SAFETY: the kernel writes within the slice.
    unsafe { call(libc::SYS_recvfrom, args) }
}

pub(crate) fn send(fd: c_int, bytes: &[u8]) -> isize {
    let flags = libc::MSG_DONTWAIT | libc::MSG_NOSIGNAL;
    // SAFETY: the kernel reads within the slice.
    unsafe {
        call(libc::SYS_sendto, [fd as usize, bytes.as_ptr() as usize, bytes.len(), flags as usize, 0, 0])
    }
}

pub(crate) fn shutdown(fd: c_int, how: c_int) {
    // SAFETY: no memory is involved.
    unsafe { call(libc::SYS_shutdown, [fd as usize, how as usize, 0, 0, 0, 0]) };
}

/// Registers a file with an epoll instance.
pub(crate) fn epoll_add(epoll: c_int, fd: c_int, mut event: libc::epoll_event) -> isize {
    let args = [epoll as usize, libc::EPOLL_CTL_ADD as usize, fd as usize, &raw mut event as usize, 0, 0];
    // SAFETY: the event is there.
    unsafe { call(libc::SYS_epoll_ctl, args) }
}

/// Whether calls on this file wait.
pub(crate) fn waits(fd: c_int) -> bool {
    // SAFETY: no memory is involved.
    let flags = unsafe { call(libc::SYS_fcntl, [fd as usize, libc::F_GETFL as usize, 0, 0, 0, 0]) };
    flags & libc::O_NONBLOCK as isize == 0
}

/// For how long a socket's calls wait at most, ns; 0 if for ever. `option`: `SO_RCVTIMEO` or `SO_SNDTIMEO`.
pub(crate) fn socket_timeout(fd: c_int, option: c_int) -> u64 {
    let mut time = libc::timeval { tv_sec: 0, tv_usec: 0 };
    let mut bytes = size_of_val(&time) as u32;
    let args = [
        fd as usize,
        libc::SOL_SOCKET as usize,
        option as usize,
        &raw mut time as usize,
        &raw mut bytes as usize,
        0,
    ];
    // SAFETY: the kernel writes no more than the time's bytes.
    unsafe { call(libc::SYS_getsockopt, args) };
    time.tv_sec as u64 * 1_000_000_000 + time.tv_usec as u64 * 1000
}

/// What the file is: its kind, its size, the number of its inode. None if it is not open.
pub(crate) fn stat(fd: c_int) -> Option<libc::stat> {
    // SAFETY: a `stat` of zeros is one.
    let mut stat: libc::stat = unsafe { std::mem::zeroed() };
    // SAFETY: the kernel writes within it.
    let failed = unsafe { call(libc::SYS_fstat, [fd as usize, &raw mut stat as usize, 0, 0, 0, 0]) };
    (failed == 0).then_some(stat)
}

pub(crate) fn read_at(fd: c_int, bytes: &mut [u8], at: u64) -> usize {
    let args = [fd as usize, bytes.as_mut_ptr() as usize, bytes.len(), at as usize, 0, 0];
    // SAFETY: the kernel writes within the slice.
    unsafe { call(libc::SYS_pread64, args) }.max(0) as usize
}

pub(crate) fn position(fd: c_int) -> u64 {
    // SAFETY: no memory is involved.
    unsafe { call(libc::SYS_lseek, [fd as usize, 0, libc::SEEK_CUR as usize, 0, 0, 0]) }.max(0) as u64
}

/// Gives a file another name besides.
pub(crate) fn link(from: &CStr, to: &Path) -> isize {
    let to = c_path(to);
    // SAFETY: both paths are there.
    unsafe { call(libc::SYS_link, [from.as_ptr() as usize, to.as_ptr() as usize, 0, 0, 0, 0]) }
}

pub(crate) fn exists(path: &CStr) -> bool {
    // SAFETY: the path is there.
    unsafe { call(libc::SYS_access, [path.as_ptr() as usize, libc::F_OK as usize, 0, 0, 0, 0]) == 0 }
}

/// Has this process, after its next `exec`, find everything at the same addresses each time, and run on one processor.
pub(crate) fn fix_addresses() {
    let mut processors = [0_u64; 16];
    // The kernel started this process on the least busy CPU, so parallel seeds do not share one.
    // SAFETY: no memory is involved.
    let one = usize::try_from(unsafe { libc::sched_getcpu() }).expect("the current CPU is known");
    processors[one / 64] = 1 << (one % 64);
    // SAFETY: the kernel reads within the array.
    unsafe {
        call(
            libc::SYS_sched_setaffinity,
            [0, size_of_val(&processors), processors.as_ptr() as usize, 0, 0, 0],
        )
    };
    // SAFETY: no memory is involved.
    unsafe { call(libc::SYS_personality, [libc::ADDR_NO_RANDOMIZE as usize, 0, 0, 0, 0, 0]) };
}
