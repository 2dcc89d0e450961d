"""Machines whose clocks differ."""

from machines import healthy

SHIFT = r"""
#define _GNU_SOURCE
#include <dlfcn.h>
#include <time.h>
int clock_gettime(clockid_t id, struct timespec *time) {
    static int (*real)(clockid_t, struct timespec *);
    if (!real) real = dlsym(RTLD_NEXT, "clock_gettime");
    int code = real(id, time);
    if (code == 0 && (id == CLOCK_REALTIME || id == CLOCK_REALTIME_COARSE)) time->tv_sec += 600;
    return code;
}
"""


def test_a_clock_that_is_wrong_is_named(network):
    changed = network.preload(SHIFT)
    machines = [network.machine() for _ in range(3)]
    seeds = f"{machines[0].address}:9000"
    nodes = [
        machine.node("--seeds", seeds, environment=changed if machine.number == 2 else {}) for machine in machines]
    said = nodes[0].warns("the clock of node-2 is")
    assert "ahead of most other nodes" in said and said.split(" is ")[1][:4] in ("599s", "600s"), said
    assert sum("clock" in warning for warning in nodes[0].warnings) == 1
    nodes[1].kill()
    nodes[1].environment = {}
    nodes[1].start()
    healthy(nodes)
