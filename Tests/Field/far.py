"""Passes packets on between network namespaces, each after a while: the kernel may have no delay of its own.

    far.py MILLISECONDS SHARE_THAT_IS_LOST NAMESPACE=ADDRESS ...

Each namespace gets a device `far0` with its address. A further number on the standard input is a new delay.
"""

import contextlib
import ctypes
import fcntl
import heapq
import os
import random
import select
import socket
import struct
import subprocess
import sys
import time

TUNSETIFF, WITHOUT_HEADER, BETWEEN_ADDRESSES = 0x400454CA, 0x1000, 0x0001


def device(space, address):
    """A descriptor stays where it was opened, wherever its process goes."""
    with open(f"/var/run/netns/{space}") as there:
        assert ctypes.CDLL(None).setns(there.fileno(), 0x40000000) == 0
    tunnel = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK)
    fcntl.ioctl(tunnel, TUNSETIFF, struct.pack("16sH", b"far0", BETWEEN_ADDRESSES | WITHOUT_HEADER))
    for change in (("addr", "add", f"{address}/24", "dev", "far0"), ("link", "set", "far0", "mtu", "1400", "up", "txqueuelen", "5000")):
        subprocess.run(["ip", "-n", space, *change], check=True)
    return tunnel


def main():
    delay = float(sys.argv[1]) / 1000
    loss, chance = float(sys.argv[2]), random.Random(1)
    tunnels = {socket.inet_aton(address): device(space, address) for space, address in (each.split("=") for each in sys.argv[3:])}
    print("ready", flush=True)
    poller = select.poll()
    for descriptor in [0, *tunnels.values()]:
        poller.register(descriptor, select.POLLIN)
    waiting, count = [], 0
    while True:
        now = time.monotonic()
        while waiting and waiting[0][0] <= now:
            _, _, target, packet = heapq.heappop(waiting)
            # Its queue may be full: then the packet is lost, as on any network.
            with contextlib.suppress(BlockingIOError):
                os.write(target, packet)
        pause = (waiting[0][0] - now) * 1000 + 0.2 if waiting else 1000
        for descriptor, _ in poller.poll(pause):
            if descriptor == 0:
                line = sys.stdin.readline()
                if not line:
                    return
                delay = float(line) / 1000
                continue
            for _ in range(64):
                try:
                    packet = os.read(descriptor, 65536)
                except BlockingIOError:
                    break
                if (target := tunnels.get(packet[16:20])) and chance.random() >= loss:
                    count += 1
                    heapq.heappush(waiting, (time.monotonic() + delay, count, target, packet))


main()
