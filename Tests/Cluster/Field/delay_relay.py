"""Forwards packets between network namespaces with a delay, because the kernel may lack netem.

    delay_relay.py DELAY_MILLISECONDS LOSS_FRACTION NAMESPACE=ADDRESS ...

Each namespace gets a TUN device `wan0` with its address. Each line on standard input sets a new delay in milliseconds.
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

TUNSETIFF, IFF_NO_PI, IFF_TUN = 0x400454CA, 0x1000, 0x0001


def open_tunnel(namespace, address):
    """Creates a TUN device in the namespace. Its descriptor stays attached to that namespace after the process leaves."""
    with open(f"/var/run/netns/{namespace}") as namespace_file:
        assert ctypes.CDLL(None).setns(namespace_file.fileno(), 0x40000000) == 0
    tunnel = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK)
    fcntl.ioctl(tunnel, TUNSETIFF, struct.pack("16sH", b"wan0", IFF_TUN | IFF_NO_PI))
    for change in (("addr", "add", f"{address}/24", "dev", "wan0"), ("link", "set", "wan0", "mtu", "1400", "up", "txqueuelen", "5000")):
        subprocess.run(["ip", "-n", namespace, *change], check=True)
    return tunnel


def main():
    delay = float(sys.argv[1]) / 1000
    loss, generator = float(sys.argv[2]), random.Random(1)
    tunnels = {socket.inet_aton(address): open_tunnel(namespace, address) for namespace, address in (each.split("=") for each in sys.argv[3:])}
    print("ready", flush=True)
    poller = select.poll()
    for descriptor in [0, *tunnels.values()]:
        poller.register(descriptor, select.POLLIN)
    in_flight, count = [], 0
    while True:
        now = time.monotonic()
        while in_flight and in_flight[0][0] <= now:
            _, _, target, packet = heapq.heappop(in_flight)
            # If the device's queue is full, the packet is dropped, as on a real network.
            with contextlib.suppress(BlockingIOError):
                os.write(target, packet)
        timeout_milliseconds = (in_flight[0][0] - now) * 1000 + 0.2 if in_flight else 1000
        for descriptor, _ in poller.poll(timeout_milliseconds):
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
                if (target := tunnels.get(packet[16:20])) and generator.random() >= loss:
                    count += 1
                    heapq.heappush(in_flight, (time.monotonic() + delay, count, target, packet))


main()
