/*
 * Fault injection library, loaded into a node with LD_PRELOAD. The first byte of the file `fault` in the
 * working directory selects the active fault. The enum must match the one in faults.rs. If the file
 * `clock-offset` exists at startup, it shifts the system clock by that many seconds.
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/statvfs.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

enum { NONE, STALLED_DISK, TIGHT_DISK_SPACE, LOW_DISK_SPACE, FULL_DISK, FAILING_DISK, CLOCK_AHEAD };

static const char none = NONE;
static const volatile char *fault = &none;
static long clock_offset_s;

[[gnu::constructor]] static void map_fault() {
    int file = open("fault", O_RDONLY);
    fault = mmap(nullptr, 1, PROT_READ, MAP_SHARED, file, 0);
    if (fault == MAP_FAILED) abort();
    close(file);

    FILE *offset = fopen("clock-offset", "r");
    if (!offset) return;
    if (fscanf(offset, "%ld", &clock_offset_s) != 1) abort();
    fclose(offset);
}

static int sync_file(long call, int file) {
    while (*fault == STALLED_DISK) usleep(10000);
    char active = *fault;
    if (active != FULL_DISK && active != FAILING_DISK) return syscall(call, file);
    errno = active == FULL_DISK ? ENOSPC : EIO;
    return -1;
}

int fsync(int file) { return sync_file(SYS_fsync, file); }
int fdatasync(int file) { return sync_file(SYS_fdatasync, file); }

int statvfs(const char *path, struct statvfs *stats) {
    int (*real)(const char *, struct statvfs *) = dlsym(RTLD_NEXT, "statvfs");
    int outcome = real(path, stats);
    if (*fault == TIGHT_DISK_SPACE) stats->f_bavail = (1152ul << 20) / stats->f_frsize;
    if (*fault == LOW_DISK_SPACE) stats->f_bavail = 1;
    return outcome;
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    int outcome = syscall(SYS_clock_gettime, clock, time);
    if (clock == CLOCK_REALTIME) time->tv_sec += clock_offset_s;
    if (clock == CLOCK_REALTIME && *fault == CLOCK_AHEAD) time->tv_sec += 2 * 24 * 3600;
    return outcome;
}
