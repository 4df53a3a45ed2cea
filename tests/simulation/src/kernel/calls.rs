//! The simulated system calls.

use std::net::{Ipv4Addr, SocketAddrV4};

use headwater_node::{EXIT_DISK_FAILED, EXIT_FAULT};
use libc::{c_int, pollfd, sockaddr_in, timespec};

use super::scheduler::{Waits, Word, WorldGuard, world};
use super::trap::Call;
use super::{clock, raw};

/// The virtual time that each system call takes, in ns.
const CALL: u64 = 500;
/// The free space of a disk that is not full.
const FREE_BLOCKS: u64 = 1 << 20;
/// How often a flush checks whether its disk still hangs, ns.
const HANG_POLL: u64 = 20_000_000;
const NS_PER_S: u64 = 1_000_000_000;

fn error(number: c_int) -> isize {
    -number as isize
}

/// Executes a trapped system call in the simulated kernel.
pub(crate) fn execute(call: &Call) -> isize {
    clock::advance(CALL);
    let mut guard = world();
    guard.calls += 1;
    let number = call.number as u64;
    guard.note(number);
    // Preempt at random, except in calls during which the thread may hold a lock that all simulated processes
    // share, such as one in the standard library. If its process were then killed, the lock would stay held.
    if !matches!(
        call.number,
        libc::SYS_read | libc::SYS_write | libc::SYS_open | libc::SYS_openat | libc::SYS_close
    ) && guard.preempt_one_in != u64::MAX
    {
        let once_in = guard.preempt_one_in;
        if guard.chance.u64(..once_in) == 0 {
            guard = guard.reschedule();
        }
    }
    match call.number {
        libc::SYS_futex => futex(guard, call),
        libc::SYS_nanosleep | libc::SYS_clock_nanosleep => sleep(guard, call),
        libc::SYS_clock_gettime => {
            let ns = clock::read(call.args[0] as i32);
            call.write(1, timespec { tv_sec: (ns / NS_PER_S) as i64, tv_nsec: (ns % NS_PER_S) as i64 });
            0
        }
        libc::SYS_sched_yield => {
            // A real yield usually finds no other runnable thread on its CPU.
            if guard.chance.u32(..4) == 0 {
                drop(guard.reschedule());
            }
            0
        }
        libc::SYS_sched_getaffinity => {
            call.write(2, 0b11_u64);
            8
        }
        libc::SYS_getrandom => {
            for i in 0..call.args[1] {
                call.write_at(0, i, guard.chance.u8(..));
            }
            call.args[1] as isize
        }
        libc::SYS_exit_group => exit(guard, call.args[0] as i32),
        // The standard library lets only the first thread exit, and blocks later ones in `pause`. Here those
        // belong to other simulated processes, which must exit too.
        libc::SYS_pause => exit(guard, if std::thread::panicking() { EXIT_FAULT } else { EXIT_DISK_FAILED }),
        libc::SYS_epoll_wait | libc::SYS_epoll_pwait => epoll_wait(guard, call),
        libc::SYS_epoll_ctl => epoll_ctl(guard, call),
        libc::SYS_poll | libc::SYS_ppoll => poll(guard, call),
        libc::SYS_read | libc::SYS_readv | libc::SYS_recvfrom | libc::SYS_recvmsg => receive(guard, call),
        libc::SYS_write | libc::SYS_writev | libc::SYS_sendto | libc::SYS_sendmsg | libc::SYS_sendfile => {
            send(guard, call)
        }
        libc::SYS_close => guard.close(call.fd()),
        libc::SYS_mmap => mmap(guard, call),
        libc::SYS_fcntl => guard.duplicated(call.fd(), call.forward()),
        libc::SYS_socket => socket(guard, call),
        libc::SYS_accept | libc::SYS_accept4 => accept(guard, call),
        libc::SYS_connect => connect(guard, call),
        libc::SYS_bind
        | libc::SYS_listen
        | libc::SYS_shutdown
        | libc::SYS_getsockname
        | libc::SYS_getpeername
        | libc::SYS_setsockopt
        | libc::SYS_getsockopt => socket_call(guard, call),
        _ => disk(guard, call),
    }
}

fn exit(mut guard: WorldGuard, code: i32) -> isize {
    let process = guard.process();
    if process == 0 {
        drop(guard);
        raw::exit(code);
    }
    guard.end_process(process, Some(code));
    guard.wait(Waits::Ever, None);
    0
}

fn ns(time: timespec) -> u64 {
    time.tv_sec as u64 * NS_PER_S + time.tv_nsec as u64
}

/// The deadline for a relative timeout.
fn after(time: Option<timespec>) -> Option<u64> {
    time.map(|time| clock::now() + ns(time))
}

fn sleep(guard: WorldGuard, call: &Call) -> isize {
    let until = if call.number == libc::SYS_nanosleep {
        after(call.read(0))
    } else {
        let time: Option<timespec> = call.read(2);
        if call.args[1] as i32 & libc::TIMER_ABSTIME == 0 {
            after(time)
        } else {
            time.map(|time| ns(time).saturating_sub(clock::ahead(call.args[0] as i32)))
        }
    };
    guard.wait(Waits::Time, until);
    0
}

fn futex(mut guard: WorldGuard, call: &Call) -> isize {
    let op = call.args[1] as i32;
    let word = |guard: &WorldGuard, place: usize| {
        if op & libc::FUTEX_PRIVATE_FLAG != 0 {
            Word::Private(call.args[place])
        } else {
            guard.shared.word(call.args[place])
        }
    };
    let on = word(&guard, 0);
    let value = call.args[2];
    match op & libc::FUTEX_CMD_MASK {
        libc::FUTEX_WAIT | libc::FUTEX_WAIT_BITSET => {
            if call.read::<u32>(0) != Some(value as u32) {
                return error(libc::EAGAIN);
            }
            let has_bits = op & libc::FUTEX_CMD_MASK == libc::FUTEX_WAIT_BITSET;
            let time: Option<timespec> = call.read(3);
            let until = if has_bits {
                let clock = if op & libc::FUTEX_CLOCK_REALTIME != 0 {
                    libc::CLOCK_REALTIME
                } else {
                    libc::CLOCK_MONOTONIC
                };
                time.map(|time| ns(time).saturating_sub(clock::ahead(clock)))
            } else {
                after(time)
            };
            let bits = if has_bits { call.args[5] as u32 } else { u32::MAX };
            // A join waits on a futex that holds the thread id, which the kernel clears when the thread
            // exits. A doorbell's count can equal a thread id too, but only a join waits without a timeout.
            let joins =
                op & libc::FUTEX_PRIVATE_FLAG == 0 && time.is_none() && guard.has_thread(value as i32);
            let waits_for = if joins { Waits::Thread(value as i32) } else { Waits::Word(on, bits) };
            if guard.wait(waits_for, until).1 { 0 } else { error(libc::ETIMEDOUT) }
        }
        libc::FUTEX_WAKE => guard.wake(on, u32::MAX, value) as isize,
        libc::FUTEX_WAKE_BITSET => guard.wake(on, call.args[5] as u32, value) as isize,
        libc::FUTEX_REQUEUE | libc::FUTEX_CMP_REQUEUE => {
            let to = word(&guard, 4);
            let woken = guard.wake(on, u32::MAX, value);
            (woken + guard.requeue(on, to, call.args[3])) as isize
        }
        other => panic!("futex operation {other} is not simulated"),
    }
}

fn epoll_wait(mut guard: WorldGuard, call: &Call) -> isize {
    let timeout = call.args[3] as i32;
    let until = (timeout >= 0).then(|| clock::now() + timeout as u64 * 1_000_000);
    loop {
        let ready = call.forward_with(3, 0);
        if ready != 0 || timeout == 0 {
            return ready;
        }
        let file = pollfd { fd: call.fd(), events: libc::POLLIN, revents: 0 };
        let woken;
        (guard, woken) = guard.wait(Waits::Files(vec![file]), until);
        if !woken {
            return 0;
        }
    }
}

fn epoll_ctl(mut guard: WorldGuard, call: &Call) -> isize {
    let (epoll, op, fd) = (call.fd(), call.args[1] as i32, call.args[2] as i32);
    guard.files_changed = true;
    let is_later = match (op, call.read(3)) {
        (libc::EPOLL_CTL_ADD, Some(event)) => guard.defer_epoll_add(epoll, fd, event),
        (libc::EPOLL_CTL_DEL, _) => guard.cancel_epoll_add(epoll, fd),
        _ => false,
    };
    if is_later { 0 } else { call.forward() }
}

fn poll(mut guard: WorldGuard, call: &Call) -> isize {
    let until = if call.number == libc::SYS_ppoll {
        after(call.read(2))
    } else {
        let timeout = call.args[2] as i32;
        (timeout >= 0).then(|| clock::now() + timeout as u64 * 1_000_000)
    };
    let count = call.args[1];
    let files: Vec<pollfd> = (0..count).filter_map(|i| call.read_at(0, i)).collect();
    loop {
        let mut asked: Vec<pollfd> = files.iter().map(|file| guard.as_polled(*file)).collect();
        let ready = raw::poll(&mut asked);
        let is_over = until.is_some_and(|until| until <= clock::now());
        if ready != 0 || is_over {
            for (i, file) in files.iter().enumerate() {
                call.write_at(0, i, pollfd { revents: asked[i].revents, ..*file });
            }
            return ready;
        }
        (guard, _) = guard.wait(Waits::Files(files.clone()), until);
    }
}

/// If `fd` is in blocking mode, waits until it is ready. Fails with `EAGAIN` after the socket timeout
/// `option`.
fn until_ready(guard: WorldGuard, fd: c_int, events: i16, option: c_int) -> Result<WorldGuard, isize> {
    if !raw::waits(fd) || raw::is_ready(fd, events) {
        return Ok(guard);
    }
    let timeout = raw::socket_timeout(fd, option);
    let until = (timeout > 0).then(|| clock::now() + timeout);
    match guard.wait(Waits::Files(vec![pollfd { fd, events, revents: 0 }]), until) {
        (guard, true) => Ok(guard),
        (_, false) => Err(error(libc::EAGAIN)),
    }
}

fn is_stream(fd: c_int) -> bool {
    raw::stat(fd).is_some_and(|stat| matches!(stat.st_mode & libc::S_IFMT, libc::S_IFSOCK | libc::S_IFIFO))
}

fn receive(mut guard: WorldGuard, call: &Call) -> isize {
    let fd = call.fd();
    let may_wait = call.number != libc::SYS_recvfrom || call.args[3] as c_int & libc::MSG_DONTWAIT == 0;
    if may_wait && (guard.is_network_socket(fd) || is_stream(fd)) {
        guard = match until_ready(guard, fd, libc::POLLIN, libc::SO_RCVTIMEO) {
            Ok(guard) => guard,
            Err(timeout) => return timeout,
        };
    }
    let received = call.forward();
    guard.received(fd);
    guard.files_changed = true;
    received
}

fn send(mut guard: WorldGuard, call: &Call) -> isize {
    let fd = call.fd();
    if guard.is_network_socket(fd) || is_stream(fd) {
        if guard.is_network_socket(fd) {
            guard = match until_ready(guard, fd, libc::POLLOUT, libc::SO_SNDTIMEO) {
                Ok(guard) => guard,
                Err(timeout) => return timeout,
            };
        }
    } else if call.number == libc::SYS_write {
        let host = clock::host();
        if guard.disks.faults(host).is_full && guard.disks.is_on_disk(fd) {
            return error(libc::ENOSPC);
        }
        guard.disks.overwrites(fd, raw::position(fd), call.args[2]);
    }
    let sent = call.forward();
    guard.sent(fd);
    sent
}

fn mmap(mut guard: WorldGuard, call: &Call) -> isize {
    let at = call.forward();
    if at > 0
        && let Some(stat) = raw::stat(call.args[4] as i32)
    {
        guard.shared.map(at as usize, call.args[1], stat.st_ino, call.args[5] as u64);
    }
    at
}

fn socket(mut guard: WorldGuard, call: &Call) -> isize {
    match call.args[0] as i32 {
        libc::AF_INET => guard.network_socket(call.args[1] as i32 & libc::SOCK_NONBLOCK == 0),
        libc::AF_INET6 => error(libc::EAFNOSUPPORT),
        _ => guard.opened(call.forward()),
    }
}

fn address_in(call: &Call) -> Option<SocketAddrV4> {
    let address: sockaddr_in = call.read(1)?;
    let ip = Ipv4Addr::from(u32::from_be(address.sin_addr.s_addr));
    (address.sin_family == libc::AF_INET as u16)
        .then(|| SocketAddrV4::new(ip, u16::from_be(address.sin_port)))
}

/// The name in an abstract UNIX address. Concurrent runs of a seed draw the same names, so `raw` adds a prefix.
fn abstract_name(call: &Call) -> Option<String> {
    let is_abstract =
        call.args[2] > 3 && call.read(1) == Some(libc::AF_UNIX as u16) && call.read_at(1, 2) == Some(0_u8);
    is_abstract.then(|| (3..call.args[2]).filter_map(|i| call.read_at::<u8>(1, i)).map(char::from).collect())
}

fn write_address(call: &Call, address: SocketAddrV4) {
    let address = sockaddr_in {
        sin_family: libc::AF_INET as u16,
        sin_port: address.port().to_be(),
        sin_addr: libc::in_addr { s_addr: u32::from(*address.ip()).to_be() },
        sin_zero: [0; 8],
    };
    call.write(1, address);
    call.write(2, size_of_val(&address) as u32);
}

fn accept(guard: WorldGuard, call: &Call) -> isize {
    let listener = call.fd();
    let mut guard = match until_ready(guard, listener, libc::POLLIN, libc::SO_RCVTIMEO) {
        Ok(guard) => guard,
        Err(timeout) => return timeout,
    };
    if !guard.is_network_socket(listener) {
        return guard.opened(call.forward());
    }
    let fd = call.forward_without(1);
    if fd >= 0
        && let Some(peer) = guard.accepted(listener, fd as c_int)
    {
        write_address(call, peer);
    }
    fd
}

fn connect(mut guard: WorldGuard, call: &Call) -> isize {
    let fd = call.fd();
    if !guard.is_network_socket(fd) {
        return abstract_name(call).map_or_else(|| call.forward(), |name| raw::connect(fd, &name));
    }
    let Some(to) = address_in(call) else { return error(libc::EAFNOSUPPORT) };
    let begun = guard.connect(fd, to);
    if !raw::waits(fd) {
        return begun;
    }
    loop {
        match guard.connected(fd) {
            Some(number) => return error(number),
            None => (guard, _) = guard.wait(Waits::Time, Some(clock::now() + 50_000)),
        }
    }
}

/// The socket calls that never block.
fn socket_call(mut guard: WorldGuard, call: &Call) -> isize {
    let fd = call.fd();
    if !guard.is_network_socket(fd) {
        let name = if call.number == libc::SYS_bind { abstract_name(call) } else { None };
        return name.map_or_else(|| call.forward(), |name| raw::listen(fd, &name));
    }
    match call.number {
        libc::SYS_bind => {
            address_in(call).map_or(error(libc::EAFNOSUPPORT), |address| guard.bind(fd, address))
        }
        libc::SYS_listen => guard.listen(fd),
        libc::SYS_shutdown => {
            let done = call.forward();
            guard.sent(fd);
            done
        }
        libc::SYS_getsockname | libc::SYS_getpeername => {
            let Some((local, peer)) = guard.addresses(fd) else { return error(libc::EBADF) };
            let wanted = if call.number == libc::SYS_getsockname { Some(local) } else { peer };
            let Some(address) = wanted else { return error(libc::ENOTCONN) };
            write_address(call, address);
            0
        }
        libc::SYS_setsockopt if call.args[1] as i32 == libc::IPPROTO_TCP => {
            if call.args[2] as i32 == libc::TCP_USER_TIMEOUT {
                let ms: u32 = call.read(3).unwrap_or_default();
                guard.set_silence_max(fd, u64::from(ms) * 1_000_000);
            }
            0
        }
        libc::SYS_getsockopt
            if call.args[1] as i32 == libc::SOL_SOCKET && call.args[2] as i32 == libc::SO_ERROR =>
        {
            call.write(3, guard.connected(fd).unwrap_or(0));
            0
        }
        libc::SYS_getsockopt if call.args[1] as i32 == libc::IPPROTO_TCP => {
            call.write(3, 0);
            0
        }
        _ => call.forward(),
    }
}

fn disk(mut guard: WorldGuard, call: &Call) -> isize {
    let host = clock::host();
    // A thread may hold a lock that all simulated processes share while it opens a file, so it is not killed there.
    let is_counted = !matches!(
        call.number,
        libc::SYS_open | libc::SYS_openat | libc::SYS_pwrite64 | libc::SYS_fdatasync | libc::SYS_statfs
    );
    if is_counted && guard.disks.is_fatal_operation(host) {
        let process = guard.process();
        guard.end_process(process, None);
        guard.wait(Waits::Ever, None);
        return 0;
    }
    match call.number {
        libc::SYS_statfs => {
            let result = call.forward();
            let mut disk: libc::statfs = call.read(1).expect("the call has a buffer");
            (disk.f_blocks, disk.f_frsize) = (FREE_BLOCKS, 4096);
            disk.f_bavail = if guard.disks.faults(host).is_full { 0 } else { FREE_BLOCKS };
            call.write(1, disk);
            result
        }
        libc::SYS_renameat2 => {
            assert_eq!(call.args[4] as u32, libc::RENAME_EXCHANGE, "only exchanges are simulated");
            let result = call.forward();
            if result == 0 {
                guard.disks.exchanged(call.path(1), call.path(3));
            }
            result
        }
        libc::SYS_open | libc::SYS_openat => {
            let place = usize::from(call.number == libc::SYS_openat);
            // Real memory use differs between two runs of one seed.
            if call.path(place) == c"/proc/self/statm" {
                return error(libc::ENOENT);
            }
            let flags = guard.disks.opens(call.path(place), call.args[place + 1] as i32);
            guard.opened(call.forward_with(place + 1, flags as usize))
        }
        libc::SYS_rename => {
            guard.disks.renames(call.path(0), call.path(1));
            call.forward()
        }
        libc::SYS_unlink => {
            guard.disks.unlinks(call.path(0));
            call.forward()
        }
        libc::SYS_pwrite64 => {
            guard.disks.overwrites(call.fd(), call.args[3] as u64, call.args[2]);
            call.forward()
        }
        libc::SYS_ftruncate | libc::SYS_fallocate => {
            if guard.disks.faults(host).is_full
                && guard.disks.is_on_disk(call.fd())
                && call.number == libc::SYS_fallocate
            {
                return error(libc::ENOSPC);
            }
            let from = if call.number == libc::SYS_ftruncate { call.args[1] as u64 } else { u64::MAX };
            guard.disks.overwrites(call.fd(), from, usize::MAX);
            call.forward()
        }
        _ => flush(guard, call),
    }
}

/// `fsync` and `fdatasync`. They take virtual time, and never reach the real disk.
fn flush(mut guard: WorldGuard, call: &Call) -> isize {
    let host = clock::host();
    let faults = guard.disks.faults(host);
    let delay = faults.flush_delay.as_nanos() as u64;
    if std::mem::take(&mut faults.fails_to_flush) {
        return error(libc::EIO);
    }
    let flush = guard.disks.begin_flush(call.fd());
    let (least, more) = guard.disks.flush[host];
    let takes = least + guard.chance.u64(..more) + delay;
    (guard, _) = guard.wait(Waits::Time, Some(clock::now() + takes));
    while guard.disks.faults(host).hangs {
        (guard, _) = guard.wait(Waits::Time, Some(clock::now() + HANG_POLL));
    }
    guard.disks.end_flush(&flush);
    0
}
