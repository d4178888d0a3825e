/* A disk that a test can slow down.
 *
 * Preloaded into a server, this delays each sync by the milliseconds in a file, which is mapped into memory: one number of 64 bits.
 * The number is read again while a sync waits, so a hung disk can recover. Written in C because the workspace forbids unsafe code.
 */
#define _GNU_SOURCE
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <unistd.h>

#define STEP_MS 10

static volatile int64_t *delay_ms;

__attribute__((constructor)) static void open_delay(void)
{
    const char *path = getenv("SYNC_DELAY_FILE");
    int file = path ? open(path, O_RDONLY | O_CLOEXEC) : -1;
    void *mapped = file < 0 ? MAP_FAILED : mmap(0, 8, PROT_READ, MAP_SHARED, file, 0);
    if (mapped != MAP_FAILED)
        delay_ms = mapped;
    if (file >= 0)
        close(file);
}

static int sync_late(long call, int file)
{
    for (int64_t waited_ms = 0; delay_ms && waited_ms < *delay_ms; waited_ms += STEP_MS)
        usleep(STEP_MS * 1000);
    return syscall(call, file);
}

int fsync(int file) { return sync_late(SYS_fsync, file); }
int fdatasync(int file) { return sync_late(SYS_fdatasync, file); }
