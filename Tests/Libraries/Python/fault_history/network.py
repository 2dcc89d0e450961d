"""The networks that a cluster runs on: one machine's loopback interface, or a network namespace for each node."""

import contextlib
import ctypes
import functools
import os
import subprocess

from harness import free_port

LIBC = ctypes.CDLL(None, use_errno=True)
CLONE_NEWNET = 0x40000000
#: No interface has this Ethernet address, so frames that are sent to it are dropped without an error.
UNUSED_ETHERNET_ADDRESS = "02:00:00:00:00:ff"


class Loopback:
    """All nodes run on one machine, so they can prove that a peer has exited, and cannot be partitioned."""

    can_partition = False

    def __init__(self, names):
        self.http = {name: ("127.0.0.1", free_port()) for name in names}
        self.peer = {name: ("127.0.0.1", free_port()) for name in names}

    def command_prefix(self, name):
        return []


class Machines:
    """Each node has its own network namespace, connected to a bridge in the namespace of the calling thread. See `separate_machines`."""

    can_partition = True

    def __init__(self, namespaces):
        self.namespaces = namespaces
        self.hosts = {name: f"10.79.0.{number}" for number, name in enumerate(namespaces, 1)}
        self.http = {name: (host, 8000) for name, host in self.hosts.items()}
        self.peer = {name: (host, 9000) for name, host in self.hosts.items()}
        self.blocked = set()
        configure([], "link add name bridge0 type bridge", "address add 10.79.0.254/24 dev bridge0", "link set dev bridge0 up")
        for name, namespace in namespaces.items():
            configure([], f"link add name {name} type veth peer name eth0 netns {namespace}", f"link set dev {name} master bridge0 up")
            configure(self.command_prefix(name), "link set dev lo up", f"address add {self.hosts[name]}/24 dev eth0", "link set dev eth0 up")

    def command_prefix(self, name):
        """`nsenter` replaces itself with the command, so signals reach the node."""
        return ["nsenter", f"--net={self.namespaces[name]}"]

    def block(self, senders, receivers):
        """Drops packets in one direction. Clients can still reach every node."""
        for sender in senders:
            entries = [f"neighbour replace {self.hosts[name]} lladdr {UNUSED_ETHERNET_ADDRESS} dev eth0 nud permanent" for name in receivers]
            configure(self.command_prefix(sender), *entries)
            self.blocked.add(sender)

    def heal(self):
        while self.blocked:
            configure(self.command_prefix(self.blocked.pop()), "neighbour flush dev eth0 nud permanent")


def configure(prefix, *commands):
    result = subprocess.run([*prefix, "ip", "-batch", "-"], input="\n".join(commands), capture_output=True, text=True, check=False)
    if result.returncode != 0:
        raise OSError(f"ip {commands}: {result.stderr}")


def check_system_call(result):
    if result != 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))


@contextlib.contextmanager
def separate_machines(names):
    """Yields `Machines`. Until the context ends, the calling thread and the threads that it starts can reach only those machines.

    The namespaces have no names, so the kernel deletes them even if the test is killed.
    """
    with contextlib.ExitStack() as stack:
        original = stack.enter_context(open("/proc/thread-self/ns/net"))
        namespaces = {}
        check_system_call(LIBC.unshare(CLONE_NEWNET))
        stack.callback(lambda: check_system_call(LIBC.setns(original.fileno(), CLONE_NEWNET)))
        for name in names:
            namespace = stack.enter_context(open("/proc/thread-self/ns/net"))
            namespaces[name] = f"/proc/{os.getpid()}/fd/{namespace.fileno()}"
            # The last new namespace is the bridge's.
            check_system_call(LIBC.unshare(CLONE_NEWNET))
        yield Machines(namespaces)


@functools.cache
def can_separate_machines():
    try:
        with separate_machines(["probe"]):
            return True
    except OSError:
        return False
