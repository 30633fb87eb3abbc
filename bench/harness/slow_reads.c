// A library for LD_PRELOAD that makes each pread of a table take 1 ms longer. Reads of several threads wait at the same time,
// as on a network disk.
#define _GNU_SOURCE
#include <errno.h>
#include <limits.h>
#include <stdio.h>
#include <string.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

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
