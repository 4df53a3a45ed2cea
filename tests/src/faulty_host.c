// Preloaded into a node (LD_PRELOAD) to make its clocks jump, and its disk hang or fail.
// `faulty_host.rs` controls it through the file that `FAULTS` names.

#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <signal.h>
#include <stdatomic.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <time.h>
#include <ucontext.h>
#include <unistd.h>

static struct {
    _Atomic int64_t seconds;        // that the time of day is off by
    _Atomic int64_t disk_hangs;     // 0: it does not
    _Atomic int64_t flushes_to_fail;
    _Atomic int64_t history_hangs;
    _Atomic int64_t tick_ns;        // of the monotonic clock; 0: unchanged
    _Atomic int64_t state_hangs;
    _Atomic int64_t flush_delay_ns;
    _Atomic int64_t suspended_seconds; // that the monotonic clock has not counted
} *faults;

int clock_gettime(clockid_t clock, struct timespec *time) {
    int failed = syscall(SYS_clock_gettime, clock, time);
    if (!failed && clock == CLOCK_REALTIME && faults) time->tv_sec += faults->seconds;
    if (!failed && clock == CLOCK_MONOTONIC && faults) time->tv_sec -= faults->suspended_seconds;
    int64_t tick_ns = faults ? faults->tick_ns : 0;
    if (!failed && clock == CLOCK_MONOTONIC && tick_ns) time->tv_nsec -= time->tv_nsec % tick_ns;
    return failed;
}

// A rename into `history/` completes each history file.
int rename(const char *from, const char *to) {
    while (faults->history_hangs && strstr(to, "/history/")) nanosleep(&(struct timespec){.tv_nsec = 1000000}, NULL);
    return renameat(AT_FDCWD, from, AT_FDCWD, to);
}

// An argument that neither call has: by it our own are known.
#define OURS 0x0f0e0d0c

#if defined(__x86_64__)
#define ARGUMENT(context, n) (context)->uc_mcontext.gregs[(int[]){REG_RDI, REG_RSI, REG_RDX, REG_R10}[n]]
#define RESULT(context) (context)->uc_mcontext.gregs[REG_RAX]
#elif defined(__aarch64__)
#define ARGUMENT(context, n) (context)->uc_mcontext.regs[n]
#define RESULT(context) (context)->uc_mcontext.regs[0]
#endif

// Whether this is a copy of the node's state.
static int is_state(int fd) {
    char link[32] = "/proc/self/fd/", path[4096];
    // snprintf is not safe in a signal handler.
    char *digit = link + strlen(link);
    for (int unit = 1000000; unit > 0; unit /= 10)
        if (fd >= unit || unit == 1) *digit++ = '0' + fd / unit % 10;
    ssize_t length = readlink(link, path, sizeof path);
    return length >= 8 && !memcmp(path + length - 8, "/state-", 7);
}

// In place of each write at some offset and each flush of data: how a node treats its log and its state.
static void on_disk(int signal, siginfo_t *info, void *interrupted) {
    ucontext_t *context = interrupted;
    int before = errno;
    int is_log = !is_state(ARGUMENT(context, 0));
    while (is_log ? faults->disk_hangs : faults->state_hangs) nanosleep(&(struct timespec){.tv_nsec = 1000000}, NULL);
    int64_t delay_ns = faults->flush_delay_ns;
    if (info->si_syscall == SYS_fdatasync && delay_ns)
        nanosleep(&(struct timespec){.tv_sec = delay_ns / 1000000000, .tv_nsec = delay_ns % 1000000000}, NULL);
    if (is_log && info->si_syscall == SYS_fdatasync && faults->flushes_to_fail > 0) {
        faults->flushes_to_fail--;
        RESULT(context) = -EIO;
    } else {
        long done = syscall(info->si_syscall, ARGUMENT(context, 0), ARGUMENT(context, 1), ARGUMENT(context, 2),
                            ARGUMENT(context, 3), OURS);
        RESULT(context) = done < 0 ? -errno : done;
    }
    errno = before;
}

// Not every caller goes by the C library, so it is the kernel that hands the calls over.
__attribute__((constructor)) static void load(void) {
    int file = open(getenv("FAULTS"), O_RDWR | O_CLOEXEC);
    faults = mmap(NULL, sizeof *faults, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    close(file);
    struct sigaction action = {.sa_sigaction = on_disk, .sa_flags = SA_SIGINFO | SA_RESTART};
    struct sock_filter filter[] = {
        BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, nr)),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_fdatasync, 1, 0),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_pwrite64, 0, 2),
        BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, args[4])),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, OURS, 0, 1),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_TRAP),
    };
    struct sock_fprog program = {.len = sizeof filter / sizeof *filter, .filter = filter};
    if (faults == MAP_FAILED || sigaction(SIGSYS, &action, NULL) || prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)
        || prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, &program)) abort();
}
