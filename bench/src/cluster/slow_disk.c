/* Loaded into a node by LD_PRELOAD: each sync waits for as many milliseconds as the first four bytes of the file
 * $BENCH_SYNC_DELAY say. They are read while it waits, so a disk that stands still can be let go. */
#define _GNU_SOURCE
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <unistd.h>

static volatile uint32_t *delay_ms;

__attribute__((constructor)) static void map_delay(void) {
    int file = open(getenv("BENCH_SYNC_DELAY"), O_RDONLY);
    delay_ms = mmap(0, sizeof *delay_ms, PROT_READ, MAP_SHARED, file, 0);
    if (delay_ms == MAP_FAILED) abort();
    close(file);
}

static int delayed(long call, int file) {
    for (uint32_t waited_ms = 0; waited_ms < *delay_ms; waited_ms += 10) usleep(10000);
    return syscall(call, file);
}

int fsync(int file) { return delayed(SYS_fsync, file); }
int fdatasync(int file) { return delayed(SYS_fdatasync, file); }
