"""Clock skew between machines."""

from machines import await_healthy

CLOCK_AHEAD = r"""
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


def test_skewed_clock_is_reported_in_a_warning(network):
    preload = network.preload(CLOCK_AHEAD)
    machines = [network.machine() for _ in range(3)]
    seeds = f"{machines[0].address}:9000"
    nodes = [machine.node("--seeds", seeds, environment=preload if machine.number == 2 else {}) for machine in machines]
    message = nodes[0].await_warning("the clock of node-2 is")
    assert "ahead of most other nodes" in message and message.split(" is ")[1][:4] in ("599s", "600s"), message
    assert sum("clock" in warning for warning in nodes[0].warnings) == 1
    nodes[1].kill()
    nodes[1].environment = {}
    nodes[1].start()
    await_healthy(nodes)
