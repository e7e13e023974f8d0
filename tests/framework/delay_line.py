"""Forwards Ethernet frames between two tap devices, late and with losses. Not every kernel has netem.

delay_line.py TAP TAP DELAY_MS LOSS_PERCENT"""

import fcntl
import os
import random
import select
import struct
import sys
import time
from collections import deque

#: From linux/if_tun.h.
TUNSETIFF, IFF_TAP, IFF_NO_PI = 0x400454CA, 0x0002, 0x1000
#: Further frames are dropped, as by a router with a full queue.
IN_FLIGHT_MAX = 10_000


def open_tap(name: str) -> int:
    tap = os.open("/dev/net/tun", os.O_RDWR)
    fcntl.ioctl(tap, TUNSETIFF, struct.pack("16sH22x", name.encode(), IFF_TAP | IFF_NO_PI))
    return tap


def forward(one: int, other: int, delay_s: float, loss: float) -> None:
    rng = random.Random(1)
    in_flight: deque[tuple[float, int, bytes]] = deque()
    while True:
        timeout_s = max(0, in_flight[0][0] - time.monotonic()) if in_flight else None
        for source in select.select([one, other], [], [], timeout_s)[0]:
            frame = os.read(source, 65536)
            if rng.random() >= loss and len(in_flight) < IN_FLIGHT_MAX:
                in_flight.append((time.monotonic() + delay_s, other if source == one else one, frame))
        while in_flight and in_flight[0][0] <= time.monotonic():
            _, destination, frame = in_flight.popleft()
            os.write(destination, frame)


if __name__ == "__main__":
    forward(open_tap(sys.argv[1]), open_tap(sys.argv[2]), float(sys.argv[3]) / 1000, float(sys.argv[4]) / 100)
