// A library for LD_PRELOAD that makes each pread of a table take 1 ms longer. Reads of several threads wait at the same time,
// as on a network disk.
#define _GNU_SOURCE
#include <errno.h>
#include <limits.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

// A node first asks the page cache, with a system call that passes no library. This makes each such call a miss.
__attribute__((constructor)) static void miss_the_page_cache(void) {
    struct sock_filter rules[] = {
        BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, nr)),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_preadv2, 0, 1),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ERRNO | EAGAIN),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW),
    };
    struct sock_fprog filter = {.len = sizeof rules / sizeof rules[0], .filter = rules};
    if (prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) != 0 || prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, &filter) != 0) {
        perror("slow_reads: seccomp");
        exit(1);
    }
}

ssize_t pread64(int file, void *buffer, size_t count, off64_t offset) {
    char link[32];
    char path[PATH_MAX] = "";
    snprintf(link, sizeof link, "/proc/self/fd/%d", file);
    if (readlink(link, path, sizeof path - 1) > 0 && strstr(path, "/storage/db")) {
        struct timespec left = {.tv_nsec = 1000000};
        while (nanosleep(&left, &left) != 0 && errno == EINTR) {
        }
    }
    return preadv64(file, &(struct iovec){buffer, count}, 1, offset);
}
