"""Slows or stalls the disks of running nodes with a preloaded library, which needs no root. `Tests/Cluster/Field` freezes real devices."""

import pathlib
import subprocess

#: Longer than any run.
STALL_SECONDS = 3600

# A call waits for one millisecond per byte of the control file. It rereads the size, so that a stall can end.
SOURCE = r"""
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

static void wait_for_disk(void) {
    const char *path = getenv("DISK_DELAY_FILE");
    struct stat control;
    for (off_t waited = 0; path && stat(path, &control) == 0 && waited < control.st_size; waited += 10) usleep(10 * 1000);
}

#define CALL_REAL(function, ...) \
    static __typeof__(function) *real; \
    if (!real) real = dlsym(RTLD_NEXT, #function); \
    return real(__VA_ARGS__)

int fsync(int file) { wait_for_disk(); CALL_REAL(fsync, file); }
int fdatasync(int file) { wait_for_disk(); CALL_REAL(fdatasync, file); }
ssize_t pwrite(int file, const void *data, size_t size, off_t offset) {
    if (fcntl(file, F_GETFL) & O_DSYNC) wait_for_disk();
    CALL_REAL(pwrite, file, data, size, offset);
}
"""


class Disks:
    def __init__(self, directory: pathlib.Path) -> None:
        self.directory = directory
        self.library = directory / "disks.so"
        self.delayed: set[str] = set()
        subprocess.run(["gcc", "-shared", "-fPIC", "-x", "c", "-", "-o", self.library, "-ldl"], input=SOURCE, text=True, check=True)

    def environment(self, name: str) -> dict[str, str]:
        """Writes through io_uring would bypass the library."""
        return {"LD_PRELOAD": str(self.library), "DISK_DELAY_FILE": str(self._control_file(name)), "APUS_IO_URING": "no"}

    def set_sync_time(self, name: str, seconds: float) -> None:
        with open(self._control_file(name), "ab") as file:
            file.truncate(int(seconds * 1000))
        self.delayed = self.delayed | {name} if seconds else self.delayed - {name}

    def _control_file(self, name: str) -> pathlib.Path:
        return self.directory / f"{name}.disk-delay"
