/*
 * LD_PRELOAD library that delays fsync and fdatasync. The first four bytes of the file $BENCH_SYNC_DELAY hold
 * the delay in milliseconds. The value is reread during the wait, so a stall can be ended early.
 */
#define _GNU_SOURCE
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <unistd.h>

static volatile uint32_t *delay_ms;

[[gnu::constructor]] static void map_delay() {
    int file = open(getenv("BENCH_SYNC_DELAY"), O_RDONLY);
    delay_ms = mmap(nullptr, sizeof *delay_ms, PROT_READ, MAP_SHARED, file, 0);
    if (delay_ms == MAP_FAILED) abort();
    close(file);
}

static int delayed(long call, int file) {
    for (uint32_t waited_ms = 0; waited_ms < *delay_ms; waited_ms += 10) usleep(10000);
    return syscall(call, file);
}

int fsync(int file) { return delayed(SYS_fsync, file); }
int fdatasync(int file) { return delayed(SYS_fdatasync, file); }
