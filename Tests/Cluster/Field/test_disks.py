"""Slow disks, and system calls that a sandbox denies."""

import time

import pytest
from machines import wait_until

SLOW_SYNC = r"""
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <unistd.h>
/* Deny io_uring, as container seccomp profiles do, so that every sync goes through the functions below. */
__attribute__((constructor)) static void deny_io_uring(void) {
    struct sock_filter rules[] = {
        BPF_STMT(BPF_LD | BPF_W | BPF_ABS, 0), BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_io_uring_setup, 0, 1),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ERRNO | EPERM), BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW)};
    struct sock_fprog filter = {4, rules};
    if (prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) || prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, &filter)) _exit(70);
}
static void delay(void) { usleep(800 * 1000); }
int fdatasync(int file) {
    static int (*real)(int);
    if (!real) real = dlsym(RTLD_NEXT, "fdatasync");
    delay();
    return real(file);
}
int fsync(int file) {
    static int (*real)(int);
    if (!real) real = dlsym(RTLD_NEXT, "fsync");
    delay();
    return real(file);
}
"""


def test_secondary_with_a_slow_disk_is_replaced_and_reported(network):
    """Each sync on node-2 takes 800 ms, which would delay every task that has its secondary there."""
    preload = network.preload(SLOW_SYNC)
    machines = [network.machine() for _ in range(3)]
    seeds = f"{machines[0].address}:9000"
    nodes = [machine.node("--seeds", seeds, environment=preload if machine.number == 2 else {}) for machine in machines]
    wait_until(lambda: all(len(node.cluster["members"]) == 3 and node.cluster["view"]["agree"] for node in nodes), "three members")

    def accepts_quickly(node):
        begin = time.monotonic()
        code, response = node.request("POST", "/api/tasks", {"task_type": "noop"})
        return code == 202 and response["durability"]["level"] == "replicated" and time.monotonic() - begin < 0.4

    for node in (nodes[0], nodes[2]):
        wait_until(lambda: accepts_quickly(node), lambda: f"tasks of {node.name} avoid the slow disk: {node.cluster['ledgers']}")  # noqa: B023
    assert "delays every task that it accepts" in nodes[0].await_warning("disk syncs on node-2 take")


RESTRICTED = r"""
#include <errno.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <unistd.h>
#define RULE(call, action) BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, call, 0, 1), BPF_STMT(BPF_RET | BPF_K, action)
__attribute__((constructor)) static void restrict_calls(void) {
    struct sock_filter rules[] = {BPF_STMT(BPF_LD | BPF_W | BPF_ABS, 0), %s, BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW)};
    struct sock_fprog filter = {sizeof rules / sizeof *rules, rules};
    if (prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) || prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, &filter)) _exit(70);
}
"""


@pytest.mark.parametrize(
    ("rule", "environment"),
    [
        ("RULE(SYS_io_uring_setup, SECCOMP_RET_KILL_PROCESS)", {"APUS_IO_URING": "no"}),
        ("RULE(SYS_fallocate, SECCOMP_RET_ERRNO | EINVAL)", {}),
        # Files are synced with fdatasync, so this affects only directories.
        ("RULE(SYS_fsync, SECCOMP_RET_ERRNO | EINVAL)", {}),
    ],
    ids=["io_uring", "fallocate", "directory-fsync"],
)
def test_a_node_works_without_an_optional_system_call(network, rule, environment):
    node = network.machine().node(environment={**network.preload(RESTRICTED % rule), **environment})
    wait_until(lambda: node.process.poll() is not None or node.request("GET", "/readyz")[0] == 200, "the node is ready")
    assert node.process.poll() is None, node.log.read_text()
    for task in [{"task_type": "noop"}, {"task_type": "email", "payload": {"to": "ann@example.org"}}]:
        node.await_completed(node.submit(task), 10)
