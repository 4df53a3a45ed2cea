//! Intercepts the process's calls to the kernel, from any thread or library.
//!
//! - A seccomp filter traps the simulated system calls. Linux raises SIGSYS, and the handler returns the
//!   result.
//! - Clock reads use the vDSO instead of a system call, so its function is patched to jump to the
//!   simulator's.
//! - A replacement `pthread_create` makes each new thread wait until it is scheduled.

#![allow(unsafe_code, reason = "intercepts system calls and patches the vDSO")]
#![allow(clippy::multiple_unsafe_ops_per_block, reason = "one safety argument covers each block")]

use std::cell::Cell;
use std::ffi::{CStr, c_void};
use std::mem::zeroed;
use std::ptr::null_mut;
use std::sync::OnceLock;

use libc::{
    c_int, c_long, clockid_t, pthread_attr_t, pthread_key_t, pthread_t, sock_filter, timespec, ucontext_t,
};

use super::raw::{self, Args};
use super::{calls, clock, fairness, scheduler};

/// System calls that are trapped whatever their arguments.
const TRAPPED: &[c_long] = &[
    // Time, threads and randomness
    libc::SYS_futex,
    libc::SYS_nanosleep,
    libc::SYS_clock_nanosleep,
    libc::SYS_clock_gettime,
    libc::SYS_sched_yield,
    libc::SYS_sched_getaffinity,
    libc::SYS_getrandom,
    libc::SYS_exit_group,
    libc::SYS_pause,
    // I/O that can block
    libc::SYS_epoll_wait,
    libc::SYS_epoll_pwait,
    libc::SYS_epoll_ctl,
    libc::SYS_poll,
    libc::SYS_ppoll,
    libc::SYS_read,
    libc::SYS_readv,
    libc::SYS_recvfrom,
    libc::SYS_recvmsg,
    libc::SYS_write,
    libc::SYS_writev,
    libc::SYS_sendto,
    libc::SYS_sendmsg,
    libc::SYS_sendfile,
    libc::SYS_close,
    // Sockets
    libc::SYS_socket,
    libc::SYS_bind,
    libc::SYS_listen,
    libc::SYS_accept,
    libc::SYS_accept4,
    libc::SYS_connect,
    libc::SYS_shutdown,
    libc::SYS_getsockname,
    libc::SYS_getpeername,
    libc::SYS_setsockopt,
    libc::SYS_getsockopt,
    // Disks
    libc::SYS_open,
    libc::SYS_openat,
    libc::SYS_pwrite64,
    libc::SYS_ftruncate,
    libc::SYS_fallocate,
    libc::SYS_fsync,
    libc::SYS_fdatasync,
    libc::SYS_rename,
    libc::SYS_renameat2,
    libc::SYS_statfs,
    libc::SYS_unlink,
];

/// A trapped system call. The program guarantees that its pointers are valid for that call. The accessors cannot check
/// this: a handler must use only the argument positions, types and lengths of the call's signature.
#[derive(Clone, Copy)]
pub(crate) struct Call {
    pub(crate) number: c_long,
    pub(crate) args: Args,
}

impl Call {
    /// Executes the call in the real kernel.
    pub(crate) fn forward(&self) -> isize {
        // SAFETY: the program made this call and is suspended in it, so its pointers are still valid. The variants
        // below only replace an integer or pass null.
        unsafe { raw::call(self.number, self.args) }
    }

    /// Forwards the call with one argument replaced, which must be neither a pointer nor a buffer's length.
    pub(crate) fn forward_with(mut self, position: usize, arg: usize) -> isize {
        self.args[position] = arg;
        self.forward()
    }

    /// Forwards the call with zero for a pointer argument and for the length argument that follows it.
    pub(crate) fn forward_without(mut self, position: usize) -> isize {
        (self.args[position], self.args[position + 1]) = (0, 0);
        self.forward()
    }

    /// The first argument, as a file descriptor.
    pub(crate) fn fd(&self) -> c_int {
        self.args[0] as c_int
    }

    /// Reads through a pointer argument. `None` if it is null.
    pub(crate) fn read<T: Copy>(&self, position: usize) -> Option<T> {
        self.read_at(position, 0)
    }

    /// Reads element `index` of an array argument.
    pub(crate) fn read_at<T: Copy>(&self, position: usize, index: usize) -> Option<T> {
        let from = self.args[position] as *const T;
        // SAFETY: `from` is not null. By the contract of `Call`, it points to more than `index` readable values of `T`.
        (!from.is_null()).then(|| unsafe { from.add(index).read_unaligned() })
    }

    /// Writes through a pointer argument, unless it is null.
    pub(crate) fn write<T: Copy>(&self, position: usize, value: T) {
        self.write_at(position, 0, value);
    }

    /// Writes element `index` of an array argument.
    pub(crate) fn write_at<T: Copy>(&self, position: usize, index: usize, value: T) {
        let to = self.args[position] as *mut T;
        if !to.is_null() {
            // SAFETY: `to` is not null. By the contract of `Call`, it is an output buffer for more than `index` values.
            unsafe { to.add(index).write_unaligned(value) };
        }
    }

    pub(crate) fn path(&self, position: usize) -> &CStr {
        // SAFETY: by the contract of `Call`, the argument is a NUL-terminated path that is valid until the call
        // returns.
        unsafe { CStr::from_ptr(self.args[position] as *const _) }
    }
}

thread_local! {
    /// Whether this thread runs the simulator's own code, whose system calls go to the real kernel.
    static IN_SIMULATOR: Cell<bool> = const { Cell::new(true) };
}

/// Runs `body` outside the simulation: its system calls go to the real kernel.
pub(crate) fn outside<T>(body: impl FnOnce() -> T) -> T {
    let previous = IN_SIMULATOR.replace(true);
    let result = body();
    IN_SIMULATOR.set(previous);
    result
}

/// Simulates this thread's system calls from now on.
fn enter_simulation() {
    IN_SIMULATOR.set(false);
}

extern "C" fn on_call(_: c_int, _: *mut libc::siginfo_t, interrupted: *mut c_void) {
    // SAFETY: with SA_SIGINFO, the third argument points to a `ucontext_t` that belongs to this handler invocation.
    let registers = unsafe { &mut (*interrupted.cast::<ucontext_t>()).uc_mcontext.gregs };
    let arg = |register: c_int| registers[register as usize] as usize;
    let args =
        [libc::REG_RDI, libc::REG_RSI, libc::REG_RDX, libc::REG_R10, libc::REG_R8, libc::REG_R9].map(arg);
    let call = Call { number: registers[libc::REG_RAX as usize], args };
    // SAFETY: `__errno_location` returns a valid pointer to this thread's `errno`.
    let errno = unsafe { *libc::__errno_location() };
    let result = if IN_SIMULATOR.get() { call.forward() } else { outside(|| calls::execute(&call)) };
    // SAFETY: `__errno_location` returns a valid pointer to this thread's `errno`.
    unsafe { *libc::__errno_location() = errno };
    registers[libc::REG_RAX as usize] = result as i64;
}

/// Replaces the vDSO's function.
extern "C" fn clock_gettime(clock: clockid_t, time: *mut timespec) -> c_int {
    let ns = clock::read(clock);
    // SAFETY: the contract of `clock_gettime` requires `time` to point to a writable `timespec`.
    unsafe { *time = timespec { tv_sec: (ns / 1_000_000_000) as i64, tv_nsec: (ns % 1_000_000_000) as i64 } };
    0
}

/// Installs the simulated kernel. The process must still be single-threaded.
pub(crate) fn install() {
    overwrite_clock();
    trap_calls();
    enter_simulation();
}

fn overwrite_clock() {
    // SAFETY: the names are C strings, and both lookups are checked. `mprotect` makes the pages writable, and a write
    // copies them for this process. No other thread exists that could run the function meanwhile. The replacement has
    // the same signature. This assumes that the function, with its padding, spans at least the jump's 12 bytes.
    unsafe {
        let vdso = libc::dlopen(c"linux-vdso.so.1".as_ptr(), libc::RTLD_LAZY | libc::RTLD_NOLOAD);
        assert!(!vdso.is_null(), "cannot find the vDSO");
        let function = libc::dlsym(vdso, c"__vdso_clock_gettime".as_ptr()).cast::<u8>();
        assert!(!function.is_null(), "no clock function in the vDSO");
        let page = function.map_addr(|address| address & !4095);
        let access = libc::PROT_READ | libc::PROT_WRITE | libc::PROT_EXEC;
        assert_eq!(libc::mprotect(page.cast(), 8192, access), 0, "cannot patch the vDSO");
        // mov rax, address; jmp rax
        let mut jump = [0x48, 0xb8, 0, 0, 0, 0, 0, 0, 0, 0, 0xff, 0xe0];
        jump[2..10].copy_from_slice(&(clock_gettime as extern "C" fn(_, _) -> _ as usize).to_le_bytes());
        function.copy_from_nonoverlapping(jump.as_ptr(), jump.len());
    }
}

fn trap_calls() {
    const DATA_NUMBER: u32 = 0;
    const DATA_ADDRESS: u32 = 8;
    const DATA_ARGS: u32 = 16;
    let load = |at| (libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, 0, 0, at);
    let equal = |value, yes, no| (libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K, yes, no, value);
    let end = |value| (libc::BPF_RET | libc::BPF_K, 0, 0, value);
    let ours = raw::untrapped_address();
    let mut filter = vec![
        load(DATA_ADDRESS),
        equal(ours as u32, 0, 3),
        load(DATA_ADDRESS + 4),
        equal((ours >> 32) as u32, 0, 1),
        end(libc::SECCOMP_RET_ALLOW),
        load(DATA_NUMBER),
    ];
    for &number in TRAPPED {
        filter.extend([equal(number as u32, 0, 1), end(libc::SECCOMP_RET_TRAP)]);
    }
    // Trap `mmap` only with MAP_SHARED, and `fcntl` only with F_DUPFD_CLOEXEC.
    filter.extend([
        equal(libc::SYS_mmap as u32, 0, 3),
        load(DATA_ARGS + 8 * 3),
        (libc::BPF_JMP | libc::BPF_JSET | libc::BPF_K, 0, 4, libc::MAP_SHARED as u32),
        end(libc::SECCOMP_RET_TRAP),
        equal(libc::SYS_fcntl as u32, 0, 2),
        load(DATA_ARGS + 8),
        equal(libc::F_DUPFD_CLOEXEC as u32, 1, 0),
        end(libc::SECCOMP_RET_ALLOW),
        end(libc::SECCOMP_RET_TRAP),
    ]);
    let mut filter: Vec<sock_filter> =
        filter.into_iter().map(|(code, jt, jf, k)| sock_filter { code: code as u16, jt, jf, k }).collect();
    let program = libc::sock_fprog { len: filter.len() as u16, filter: filter.as_mut_ptr() };
    // SAFETY: a zeroed `sigaction` is valid, `on_call` has the SA_SIGINFO signature, and the kernel copies `program`
    // and `filter` during the call. SIGSYS is synchronous, so the handler runs only at a trapped system call. It just
    // forwards the simulator's own calls, and so never reenters the simulator. This assumes that libc makes no trapped
    // call under a lock that the handler needs, such as the allocator's.
    unsafe {
        let mut action: libc::sigaction = zeroed();
        action.sa_sigaction = on_call as extern "C" fn(_, _, _) as usize;
        action.sa_flags = libc::SA_SIGINFO | libc::SA_NODEFER;
        assert_eq!(libc::sigaction(libc::SIGSYS, &action, null_mut()), 0);
        assert_eq!(libc::prctl(libc::PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0), 0);
        let mode = libc::SECCOMP_MODE_FILTER;
        assert_eq!(libc::prctl(libc::PR_SET_SECCOMP, mode, &raw const program), 0, "cannot enable seccomp");
    }
}

type Routine = extern "C" fn(*mut c_void) -> *mut c_void;
type Create = unsafe extern "C" fn(*mut pthread_t, *const pthread_attr_t, Routine, *mut c_void) -> c_int;

struct ThreadStart {
    thread: usize,
    routine: Routine,
    argument: *mut c_void,
}

/// Interposes libc's `pthread_create` for the whole process.
///
/// # Safety
/// The arguments must meet the contract of libc's `pthread_create`.
#[unsafe(no_mangle)]
#[allow(unreachable_pub, reason = "the linker reaches it")]
pub unsafe extern "C" fn pthread_create(
    id: *mut pthread_t,
    attributes: *const pthread_attr_t,
    routine: Routine,
    argument: *mut c_void,
) -> c_int {
    static REAL: OnceLock<Create> = OnceLock::new();
    // SAFETY: RTLD_NEXT finds `pthread_create` in the dynamically linked libc, and `Create` is its signature.
    let real = REAL.get_or_init(|| unsafe {
        std::mem::transmute::<*mut c_void, Create>(libc::dlsym(libc::RTLD_NEXT, c"pthread_create".as_ptr()))
    });
    if IN_SIMULATOR.get() {
        // SAFETY: the caller's arguments are passed on unchanged, under the same contract.
        return unsafe { real(id, attributes, routine, argument) };
    }
    outside(|| {
        let thread = scheduler::admit();
        let start = Box::into_raw(Box::new(ThreadStart { thread, routine, argument }));
        // SAFETY: the caller guarantees `id` and `attributes`. `run_thread` expects this box and takes ownership of it.
        let failed = unsafe { real(id, attributes, run_thread, start.cast()) };
        assert_eq!(failed, 0, "cannot spawn a thread");
        scheduler::await_arrival(thread);
        0
    })
}

extern "C" fn run_thread(start: *mut c_void) -> *mut c_void {
    // SAFETY: `pthread_create` above made the pointer with `Box::into_raw`, and passed it only to this thread.
    let ThreadStart { thread, routine, argument } = *unsafe { Box::from_raw(start.cast::<ThreadStart>()) };
    static KEY: OnceLock<pthread_key_t> = OnceLock::new();
    let key = *KEY.get_or_init(|| {
        let mut key = 0;
        // SAFETY: `key` is writable, and the destructor ignores its argument.
        assert_eq!(unsafe { libc::pthread_key_create(&mut key, Some(on_thread_exit)) }, 0);
        key
    });
    // glibc runs thread-local destructors before key destructors, so they finish before the thread leaves the
    // scheduler.
    // SAFETY: `key` was created above. The value is never dereferenced; it is non-null so that the destructor runs.
    unsafe { libc::pthread_setspecific(key, std::ptr::dangling::<u8>().cast()) };
    scheduler::arrive(thread);
    enter_simulation();
    fairness::disable_timers();
    routine(argument)
}

extern "C" fn on_thread_exit(_: *mut c_void) {
    IN_SIMULATOR.set(true);
    scheduler::leave();
}
