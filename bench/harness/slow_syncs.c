// A library for LD_PRELOAD that makes each fdatasync take 50 ms longer.
#define _GNU_SOURCE
#include <errno.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

int fdatasync(int file) {
    struct timespec left = {.tv_nsec = 50000000};
    while (nanosleep(&left, &left) != 0 && errno == EINTR) {
    }
    return (int)syscall(SYS_fdatasync, file);
}
