// Preloaded (LD_PRELOAD) to stop a process before each system call that changes a file. It reports the call on
// standard error, and waits for a byte on standard input. `crashes.rs` is the other end.
// If DISK_FULL is set, every call that would allocate blocks fails.

#define _GNU_SOURCE
#include <errno.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <signal.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <ucontext.h>
#include <unistd.h>

// None of the calls has a sixth argument. This value in it marks the handler's own calls.
#define OURS 0x0f0e0d0c

#if defined(__x86_64__)
#define ARGUMENT(context, n) (context)->uc_mcontext.gregs[(int[]){REG_RDI, REG_RSI, REG_RDX, REG_R10, REG_R8}[n]]
#define RESULT(context) (context)->uc_mcontext.gregs[REG_RAX]
#elif defined(__aarch64__)
#define ARGUMENT(context, n) (context)->uc_mcontext.regs[n]
#define RESULT(context) (context)->uc_mcontext.regs[0]
#endif

static int is_full;

static void step(int signal, siginfo_t *info, void *interrupted) {
    ucontext_t *context = interrupted;
    int before = errno, call = info->si_syscall;
    long first = ARGUMENT(context, 0);
    int is_output = call == SYS_write && first <= 2;
    if (!is_output) {
        struct stat flushed = {0};
        if (call == SYS_fsync || call == SYS_fdatasync) fstat(first, &flushed);
        char line[64];
        int length = snprintf(line, sizeof line, "step %llu\n", (unsigned long long)flushed.st_ino);
        syscall(SYS_write, 2, line, length, 0, 0, OURS);
        if (read(0, line, 1) != 1) _exit(1);
    }
    if (is_full && !is_output && (call == SYS_write || call == SYS_fallocate)) {
        RESULT(context) = -ENOSPC;
    } else if (call == SYS_fsync || call == SYS_fdatasync) {
        RESULT(context) = 0;
    } else {
        long done = syscall(call, first, ARGUMENT(context, 1), ARGUMENT(context, 2), ARGUMENT(context, 3),
                            ARGUMENT(context, 4), OURS);
        RESULT(context) = done < 0 ? -errno : done;
    }
    errno = before;
}

#define TRAP(call) BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, call, 0, 1), BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_TRAP)

// rustix bypasses the C library, so the kernel has to hand the calls over.
__attribute__((constructor)) static void load(void) {
    is_full = getenv("DISK_FULL") != NULL;
    struct sigaction action = {.sa_sigaction = step, .sa_flags = SA_SIGINFO | SA_RESTART};
    struct sock_filter filter[] = {
        BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, args[5])),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, OURS, 0, 1),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW),
        BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, nr)),
        TRAP(SYS_write), TRAP(SYS_pwrite64), TRAP(SYS_ftruncate), TRAP(SYS_fallocate), TRAP(SYS_fsync),
        TRAP(SYS_fdatasync), TRAP(SYS_renameat), TRAP(SYS_renameat2), TRAP(SYS_unlinkat), TRAP(SYS_mkdirat),
#ifdef SYS_rename
        TRAP(SYS_rename), TRAP(SYS_unlink), TRAP(SYS_mkdir),
#endif
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW),
    };
    struct sock_fprog program = {.len = sizeof filter / sizeof *filter, .filter = filter};
    if (sigaction(SIGSYS, &action, NULL) || prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)
        || prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, &program)) abort();
}
