// Preloaded (LD_PRELOAD) to pause threads at random, just after they have made something visible to another thread or
// process. That widens the window of a race between an announcement and the work that should precede it.
//
// PAUSE_MS is the longest pause. Only programs in the directory PAUSE_PROGRAMS are affected.

#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <limits.h>
#include <linux/futex.h>
#include <stdarg.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <sys/types.h>
#include <time.h>

// The pauses after frequent calls take at most about this fraction of a thread's time, so that work still progresses.
#define SHARE_INVERSE 20

ssize_t readlink(const char *path, char *target, size_t bytes);

static int64_t longest_ns;

__attribute__((constructor)) static void load(void) {
    const char *ms = getenv("PAUSE_MS"), *programs = getenv("PAUSE_PROGRAMS");
    char program[PATH_MAX] = {0};
    if (ms && programs && readlink("/proc/self/exe", program, sizeof program - 1) > 0
        && strncmp(program, programs, strlen(programs)) == 0) {
        longest_ns = atoll(ms) * 1000000;
    }
}

// Pauses with a probability of 1 in `odds`, unless the thread has paused recently.
static void pause_sometimes(uint64_t odds) {
    static __thread int64_t allowed_ns;
    if (longest_ns <= 0) return;
    int before = errno;
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    int64_t now_ns = now.tv_sec * 1000000000 + now.tv_nsec;
    // The clock's low bits are the source of randomness: thread schedules cannot be replayed anyway.
    uint64_t random = (uint64_t)now_ns * 0x9e3779b97f4a7c15 >> 24;
    if (now_ns >= allowed_ns && random % odds == 0) {
        int64_t pause_ns = random / odds % longest_ns;
        nanosleep(&(struct timespec){pause_ns / 1000000000, pause_ns % 1000000000}, NULL);
        allowed_ns = now_ns + pause_ns * SHARE_INVERSE;
    }
    errno = before;
}

#define PAUSE_AFTER(odds, type, name, parameters, arguments) \
    type name parameters {                                   \
        static type(*_Atomic real) parameters;               \
        if (!real) real = dlsym(RTLD_NEXT, #name);           \
        type result = real arguments;                        \
        pause_sometimes(odds);                               \
        return result;                                       \
    }

PAUSE_AFTER(2, int, rename, (const char *from, const char *to), (from, to))
PAUSE_AFTER(2, int, fsync, (int file), (file))
PAUSE_AFTER(16, ssize_t, write, (int file, const void *data, size_t bytes), (file, data, bytes))
PAUSE_AFTER(16, ssize_t, writev, (int file, const void *parts, int count), (file, parts, count))
PAUSE_AFTER(16, ssize_t, send, (int file, const void *data, size_t bytes, int flags), (file, data, bytes, flags))

// Rust's standard library and parking_lot wake threads through this function.
long syscall(long number, ...) {
    static long (*_Atomic real)(long, ...);
    if (!real) real = dlsym(RTLD_NEXT, "syscall");
    long a[6];
    va_list list;
    va_start(list, number);
    for (int i = 0; i < 6; i++) a[i] = va_arg(list, long);
    va_end(list);
    long result = real(number, a[0], a[1], a[2], a[3], a[4], a[5]);
    if (number == SYS_futex && (a[1] & FUTEX_CMD_MASK) == FUTEX_WAKE) pause_sometimes(16);
    return result;
}
