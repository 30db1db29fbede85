// A preloaded library that adds 2 ms to each sync made through the C library.
#define _GNU_SOURCE
#include <errno.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static int delayed(long call, int fd) {
    struct timespec left = {0, 2000000};
    while (nanosleep(&left, &left) != 0 && errno == EINTR) { }
    return syscall(call, fd);
}

int fsync(int fd) { return delayed(SYS_fsync, fd); }
int fdatasync(int fd) { return delayed(SYS_fdatasync, fd); }
int syncfs(int fd) { return delayed(SYS_syncfs, fd); }
