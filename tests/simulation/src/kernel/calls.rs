//! The simulated system calls.

use std::net::{Ipv4Addr, SocketAddrV4};

use headwater_node::{EXIT_DISK_FAILED, EXIT_FAULT};
use libc::{c_int, pollfd, sockaddr_in, timespec};

use super::scheduler::{Look, Waits, Word, world};
use super::trap::Call;
use super::{clock, raw};

/// What any call takes, ns.
const CALL: u64 = 500;
/// The free space of a disk that is not full.
const FREE_BLOCKS: u64 = 1 << 20;
/// How often a flush checks whether its disk still hangs, ns.
const HANG_POLL: u64 = 20_000_000;
const NS_PER_S: u64 = 1_000_000_000;

fn error(number: c_int) -> isize {
    -number as isize
}

/// Carries out a call of the simulated world.
pub(crate) fn carry_out(call: &Call) -> isize {
    clock::advance(CALL);
    let mut look = world();
    look.calls += 1;
    let number = call.number as u64;
    look.note(number);
    // Not where the thread may hold what all processes share here, like a lock of the standard library's: it may never go on.
    if !matches!(
        call.number,
        libc::SYS_read | libc::SYS_write | libc::SYS_open | libc::SYS_openat | libc::SYS_close
    ) && look.makes_way != u64::MAX
    {
        let once_in = look.makes_way;
        if look.chance.u64(..once_in) == 0 {
            look = look.make_way();
        }
    }
    match call.number {
        libc::SYS_futex => futex(look, call),
        libc::SYS_nanosleep | libc::SYS_clock_nanosleep => sleep(look, call),
        libc::SYS_clock_gettime => {
            let ns = clock::read(call.args[0] as i32);
            call.write(1, timespec { tv_sec: (ns / NS_PER_S) as i64, tv_nsec: (ns % NS_PER_S) as i64 });
            0
        }
        libc::SYS_sched_yield => {
            // Mostly nobody else is to run on that processor.
            if look.chance.u32(..4) == 0 {
                drop(look.make_way());
            }
            0
        }
        libc::SYS_sched_getaffinity => {
            call.write(2, 0b11_u64);
            8
        }
        libc::SYS_getrandom => {
            for i in 0..call.args[1] {
                call.write_at(0, i, look.chance.u8(..));
            }
            call.args[1] as isize
        }
        libc::SYS_exit_group => exit(look, call.args[0] as i32),
        // Of several threads that end a process the standard library lets the first do it; here each has a process of its own.
        libc::SYS_pause => exit(look, if std::thread::panicking() { EXIT_FAULT } else { EXIT_DISK_FAILED }),
        libc::SYS_epoll_wait | libc::SYS_epoll_pwait => epoll_wait(look, call),
        libc::SYS_epoll_ctl => epoll_ctl(look, call),
        libc::SYS_poll | libc::SYS_ppoll => poll(look, call),
        libc::SYS_read | libc::SYS_readv | libc::SYS_recvfrom | libc::SYS_recvmsg => receive(look, call),
        libc::SYS_write | libc::SYS_writev | libc::SYS_sendto | libc::SYS_sendmsg | libc::SYS_sendfile => {
            send(look, call)
        }
        libc::SYS_close => look.close(call.fd()),
        libc::SYS_mmap => mmap(look, call),
        libc::SYS_fcntl => look.duplicated(call.fd(), call.forward()),
        libc::SYS_socket => socket(look, call),
        libc::SYS_accept | libc::SYS_accept4 => accept(look, call),
        libc::SYS_connect => connect(look, call),
        libc::SYS_bind
        | libc::SYS_listen
        | libc::SYS_shutdown
        | libc::SYS_getsockname
        | libc::SYS_getpeername
        | libc::SYS_setsockopt
        | libc::SYS_getsockopt => about_socket(look, call),
        _ => disk(look, call),
    }
}

fn exit(mut look: Look, code: i32) -> isize {
    let process = look.process();
    if process == 0 {
        drop(look);
        raw::exit(code);
    }
    look.end_process(process, Some(code));
    look.wait(Waits::Ever, None);
    0
}

fn ns(time: timespec) -> u64 {
    time.tv_sec as u64 * NS_PER_S + time.tv_nsec as u64
}

/// When a wait that was given that long ends.
fn after(time: Option<timespec>) -> Option<u64> {
    time.map(|time| clock::now() + ns(time))
}

fn sleep(look: Look, call: &Call) -> isize {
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
    look.wait(Waits::Time, until);
    0
}

fn futex(mut look: Look, call: &Call) -> isize {
    let op = call.args[1] as i32;
    let word = |look: &Look, place: usize| {
        if op & libc::FUTEX_PRIVATE_FLAG != 0 {
            Word::Private(call.args[place])
        } else {
            look.shared.word(call.args[place])
        }
    };
    let on = word(&look, 0);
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
            // Who joins a thread sleeps on a word that the kernel changes when the thread is gone.
            // A doorbell's count can equal a thread id too, but only a join waits without a timeout.
            let joins = op & libc::FUTEX_PRIVATE_FLAG == 0 && time.is_none() && look.has_thread(value as i32);
            let waits_for = if joins { Waits::Thread(value as i32) } else { Waits::Word(on, bits) };
            if look.wait(waits_for, until).1 { 0 } else { error(libc::ETIMEDOUT) }
        }
        libc::FUTEX_WAKE => look.wake(on, u32::MAX, value) as isize,
        libc::FUTEX_WAKE_BITSET => look.wake(on, call.args[5] as u32, value) as isize,
        libc::FUTEX_REQUEUE | libc::FUTEX_CMP_REQUEUE => {
            let to = word(&look, 4);
            let woken = look.wake(on, u32::MAX, value);
            (woken + look.requeue(on, to, call.args[3])) as isize
        }
        other => panic!("futex operation {other} is not simulated"),
    }
}

fn epoll_wait(mut look: Look, call: &Call) -> isize {
    let timeout = call.args[3] as i32;
    let until = (timeout >= 0).then(|| clock::now() + timeout as u64 * 1_000_000);
    loop {
        let ready = call.forward_with(3, 0);
        if ready != 0 || timeout == 0 {
            return ready;
        }
        let file = pollfd { fd: call.fd(), events: libc::POLLIN, revents: 0 };
        let woken;
        (look, woken) = look.wait(Waits::Files(vec![file]), until);
        if !woken {
            return 0;
        }
    }
}

fn epoll_ctl(mut look: Look, call: &Call) -> isize {
    let (epoll, op, fd) = (call.fd(), call.args[1] as i32, call.args[2] as i32);
    look.files_changed = true;
    let is_later = match (op, call.read(3)) {
        (libc::EPOLL_CTL_ADD, Some(event)) => look.watches_later(epoll, fd, event),
        (libc::EPOLL_CTL_DEL, _) => look.forgets_watch(epoll, fd),
        _ => false,
    };
    if is_later { 0 } else { call.forward() }
}

fn poll(mut look: Look, call: &Call) -> isize {
    let until = if call.number == libc::SYS_ppoll {
        after(call.read(2))
    } else {
        let timeout = call.args[2] as i32;
        (timeout >= 0).then(|| clock::now() + timeout as u64 * 1_000_000)
    };
    let count = call.args[1];
    let files: Vec<pollfd> = (0..count).filter_map(|i| call.read_at(0, i)).collect();
    loop {
        let mut asked: Vec<pollfd> = files.iter().map(|file| look.as_polled(*file)).collect();
        let ready = raw::poll(&mut asked);
        let is_over = until.is_some_and(|until| until <= clock::now());
        if ready != 0 || is_over {
            for (i, file) in files.iter().enumerate() {
                call.write_at(0, i, pollfd { revents: asked[i].revents, ..*file });
            }
            return ready;
        }
        (look, _) = look.wait(Waits::Files(files.clone()), until);
    }
}

/// Waits until a file is ready, if its calls wait. Gives none if it need not or has not to go on.
fn until_ready(look: Look, fd: c_int, events: i16, option: c_int) -> Result<Look, isize> {
    if !raw::waits(fd) || raw::is_ready(fd, events) {
        return Ok(look);
    }
    let timeout = raw::socket_timeout(fd, option);
    let until = (timeout > 0).then(|| clock::now() + timeout);
    match look.wait(Waits::Files(vec![pollfd { fd, events, revents: 0 }]), until) {
        (look, true) => Ok(look),
        (_, false) => Err(error(libc::EAGAIN)),
    }
}

fn is_stream(fd: c_int) -> bool {
    raw::stat(fd).is_some_and(|stat| matches!(stat.st_mode & libc::S_IFMT, libc::S_IFSOCK | libc::S_IFIFO))
}

fn receive(mut look: Look, call: &Call) -> isize {
    let fd = call.fd();
    let may_wait = call.number != libc::SYS_recvfrom || call.args[3] as c_int & libc::MSG_DONTWAIT == 0;
    if may_wait && (look.is_network_socket(fd) || is_stream(fd)) {
        look = match until_ready(look, fd, libc::POLLIN, libc::SO_RCVTIMEO) {
            Ok(look) => look,
            Err(timeout) => return timeout,
        };
    }
    let received = call.forward();
    look.received(fd);
    look.files_changed = true;
    received
}

fn send(mut look: Look, call: &Call) -> isize {
    let fd = call.fd();
    if look.is_network_socket(fd) || is_stream(fd) {
        if look.is_network_socket(fd) {
            look = match until_ready(look, fd, libc::POLLOUT, libc::SO_SNDTIMEO) {
                Ok(look) => look,
                Err(timeout) => return timeout,
            };
        }
    } else if call.number == libc::SYS_write {
        let host = clock::host();
        if look.disks.faults(host).is_full && look.disks.is_on_disk(fd) {
            return error(libc::ENOSPC);
        }
        look.disks.overwrites(fd, raw::position(fd), call.args[2]);
    }
    let sent = call.forward();
    look.sent(fd);
    sent
}

fn mmap(mut look: Look, call: &Call) -> isize {
    let at = call.forward();
    if at > 0
        && let Some(stat) = raw::stat(call.args[4] as i32)
    {
        look.shared.map(at as usize, call.args[1], stat.st_ino, call.args[5] as u64);
    }
    at
}

fn socket(mut look: Look, call: &Call) -> isize {
    match call.args[0] as i32 {
        libc::AF_INET => look.network_socket(call.args[1] as i32 & libc::SOCK_NONBLOCK == 0),
        libc::AF_INET6 => error(libc::EAFNOSUPPORT),
        _ => look.opened(call.forward()),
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

fn accept(look: Look, call: &Call) -> isize {
    let listener = call.fd();
    let mut look = match until_ready(look, listener, libc::POLLIN, libc::SO_RCVTIMEO) {
        Ok(look) => look,
        Err(timeout) => return timeout,
    };
    if !look.is_network_socket(listener) {
        return look.opened(call.forward());
    }
    let fd = call.forward_without(1);
    if fd >= 0
        && let Some(peer) = look.accepted(listener, fd as c_int)
    {
        write_address(call, peer);
    }
    fd
}

fn connect(mut look: Look, call: &Call) -> isize {
    let fd = call.fd();
    if !look.is_network_socket(fd) {
        return abstract_name(call).map_or_else(|| call.forward(), |name| raw::connect(fd, &name));
    }
    let Some(to) = address_in(call) else { return error(libc::EAFNOSUPPORT) };
    let begun = look.connect(fd, to);
    if !raw::waits(fd) {
        return begun;
    }
    loop {
        match look.connected(fd) {
            Some(number) => return error(number),
            None => (look, _) = look.wait(Waits::Time, Some(clock::now() + 50_000)),
        }
    }
}

/// Calls about a socket that never wait.
fn about_socket(mut look: Look, call: &Call) -> isize {
    let fd = call.fd();
    if !look.is_network_socket(fd) {
        let name = if call.number == libc::SYS_bind { abstract_name(call) } else { None };
        return name.map_or_else(|| call.forward(), |name| raw::listen(fd, &name));
    }
    match call.number {
        libc::SYS_bind => {
            address_in(call).map_or(error(libc::EAFNOSUPPORT), |address| look.bind(fd, address))
        }
        libc::SYS_listen => look.listen(fd),
        libc::SYS_shutdown => {
            let done = call.forward();
            look.sent(fd);
            done
        }
        libc::SYS_getsockname | libc::SYS_getpeername => {
            let Some((local, peer)) = look.addresses(fd) else { return error(libc::EBADF) };
            let wanted = if call.number == libc::SYS_getsockname { Some(local) } else { peer };
            let Some(address) = wanted else { return error(libc::ENOTCONN) };
            write_address(call, address);
            0
        }
        libc::SYS_setsockopt if call.args[1] as i32 == libc::IPPROTO_TCP => {
            if call.args[2] as i32 == libc::TCP_USER_TIMEOUT {
                let ms: u32 = call.read(3).unwrap_or_default();
                look.set_silence_max(fd, u64::from(ms) * 1_000_000);
            }
            0
        }
        libc::SYS_getsockopt
            if call.args[1] as i32 == libc::SOL_SOCKET && call.args[2] as i32 == libc::SO_ERROR =>
        {
            call.write(3, look.connected(fd).unwrap_or(0));
            0
        }
        libc::SYS_getsockopt if call.args[1] as i32 == libc::IPPROTO_TCP => {
            call.write(3, 0);
            0
        }
        _ => call.forward(),
    }
}

fn disk(mut look: Look, call: &Call) -> isize {
    let host = clock::host();
    // A thread may hold a lock that all simulated processes share while it opens a file, so it is not killed there.
    let is_counted = !matches!(
        call.number,
        libc::SYS_open | libc::SYS_openat | libc::SYS_pwrite64 | libc::SYS_fdatasync | libc::SYS_statfs
    );
    if is_counted && look.disks.is_fatal_operation(host) {
        let process = look.process();
        look.end_process(process, None);
        look.wait(Waits::Ever, None);
        return 0;
    }
    match call.number {
        libc::SYS_statfs => {
            let result = call.forward();
            let mut disk: libc::statfs = call.read(1).expect("the call has a buffer");
            (disk.f_blocks, disk.f_frsize) = (FREE_BLOCKS, 4096);
            disk.f_bavail = if look.disks.faults(host).is_full { 0 } else { FREE_BLOCKS };
            call.write(1, disk);
            result
        }
        libc::SYS_renameat2 => {
            assert_eq!(call.args[4] as u32, libc::RENAME_EXCHANGE, "only exchanges are simulated");
            let result = call.forward();
            if result == 0 {
                look.disks.exchanged(call.path(1), call.path(3));
            }
            result
        }
        libc::SYS_open | libc::SYS_openat => {
            let place = usize::from(call.number == libc::SYS_openat);
            // Real memory use differs between two runs of one seed.
            if call.path(place) == c"/proc/self/statm" {
                return error(libc::ENOENT);
            }
            let flags = look.disks.opens(call.path(place), call.args[place + 1] as i32);
            look.opened(call.forward_with(place + 1, flags as usize))
        }
        libc::SYS_rename => {
            look.disks.renames(call.path(0), call.path(1));
            call.forward()
        }
        libc::SYS_unlink => {
            look.disks.unlinks(call.path(0));
            call.forward()
        }
        libc::SYS_pwrite64 => {
            look.disks.overwrites(call.fd(), call.args[3] as u64, call.args[2]);
            call.forward()
        }
        libc::SYS_ftruncate | libc::SYS_fallocate => {
            if look.disks.faults(host).is_full
                && look.disks.is_on_disk(call.fd())
                && call.number == libc::SYS_fallocate
            {
                return error(libc::ENOSPC);
            }
            let from = if call.number == libc::SYS_ftruncate { call.args[1] as u64 } else { u64::MAX };
            look.disks.overwrites(call.fd(), from, usize::MAX);
            call.forward()
        }
        _ => flush(look, call),
    }
}

/// `fsync` and `fdatasync`: they take a while, and are never asked of the real disk.
fn flush(mut look: Look, call: &Call) -> isize {
    let host = clock::host();
    let faults = look.disks.faults(host);
    let delay = faults.flush_delay.as_nanos() as u64;
    if std::mem::take(&mut faults.fails_to_flush) {
        return error(libc::EIO);
    }
    let flush = look.disks.begin_flush(call.fd());
    let (least, more) = look.disks.flush[host];
    let takes = least + look.chance.u64(..more) + delay;
    (look, _) = look.wait(Waits::Time, Some(clock::now() + takes));
    while look.disks.faults(host).hangs {
        (look, _) = look.wait(Waits::Time, Some(clock::now() + HANG_POLL));
    }
    look.disks.end_flush(&flush);
    0
}
