"""A network namespace in which TCP from 127.0.0.1 to itself, or other chosen TCP, crosses a `Link`.

A route sends the packets to a TUN device, and a thread writes them back when they are due. TCP is thus the kernel's
own from end to end, and programs run unchanged. The namespace has no name: it vanishes with its last process.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import select
import struct
import subprocess
import threading
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from link import Conditions, Link

_TUNSETIFF, _TUNSETOFFLOAD = 0x400454CA, 0x400454D0
_TUN_FLAGS = 0x0001 | 0x1000 | 0x4000  # IFF_TUN, IFF_NO_PI, IFF_VNET_HDR
_OFFLOADS = 0x01 | 0x02  # TUN_F_CSUM, TUN_F_TSO4: no checksums and packets of 64 KiB, so that Python keeps up
_PACKET_BYTES = 1 << 17
_IP_AT, _IPV4 = 10, 0x45  # version and header length; the device may also send IPv6
_STOP_SECONDS = 0.05
# With an IPv6 address on the device, getaddrinfo would hide the IPv4 address of localhost.
_ROUTES = """\
link set lo up
link set far addrgenmode none
link set far up txqueuelen 10000
route add 127.0.0.0/8 dev far src 127.0.0.1 table 1 congctl {congestion}
{rules}
rule add priority 2 lookup local
rule delete priority 0
"""


class NoLinkError(Exception):
    """This machine or user cannot emulate the link."""


@contextlib.contextmanager
def far_loopback(
    conditions: Conditions, seed: int, crossing: Sequence[str] = ("from 127.0.0.1 to 127.0.0.1",)
) -> Iterator[Link]:
    """Move the calling thread, and so the processes that it starts, into such a namespace. Raises NoLinkError.

    crossing: the packets that cross the link, as selectors of `ip rule`.
    """
    with contextlib.ExitStack() as stack:
        try:
            stack.enter_context(_namespace())
            device = os.open("/dev/net/tun", os.O_RDWR)
            stack.callback(os.close, device)
            _configure(device, conditions, crossing)
        except OSError as e:
            raise NoLinkError(f"needs root, /dev/net/tun and iproute2: {e}") from e
        link, stop = Link(conditions, seed), threading.Event()
        carrying = stack.enter_context(ThreadPoolExecutor(1)).submit(_carry, device, link, stop)
        try:
            yield link
        finally:
            stop.set()
            carrying.result()


@contextlib.contextmanager
def _namespace() -> Iterator[None]:
    with Path("/proc/thread-self/ns/net").open("rb") as home:
        os.unshare(os.CLONE_NEWNET)
        try:
            yield
        finally:
            os.setns(home, os.CLONE_NEWNET)


def _configure(device: int, conditions: Conditions, crossing: Sequence[str]) -> None:
    fcntl.ioctl(device, _TUNSETIFF, struct.pack("16sH22x", b"far", _TUN_FLAGS))
    fcntl.ioctl(device, _TUNSETOFFLOAD, _OFFLOADS)
    for name, value in {
        "conf/far/route_localnet": "1",
        "conf/far/accept_local": "1",
        "conf/far/rp_filter": "0",
        "conf/all/rp_filter": "0",
        "tcp_no_metrics_save": "1",  # no connection learns from an earlier one
        "tcp_min_tso_segs": "45",  # slow connections would send pairs of segments, too many for `_carry`
        "tcp_wmem": f"4096 16384 {conditions.send_bytes}",
        "tcp_rmem": f"4096 131072 {conditions.receive_bytes}",
    }.items():
        Path("/proc/sys/net/ipv4", name).write_text(value, encoding="utf-8")
    rules = "\n".join(f"rule add priority 1 iif lo ipproto tcp {selector} lookup 1" for selector in crossing)
    # On the route, since a namespace's sysctl accepts only the algorithms that the machine allows every user.
    routes = _ROUTES.format(congestion=conditions.congestion, rules=rules)
    done = subprocess.run(["ip", "-batch", "-"], input=routes, capture_output=True, encoding="utf-8", check=False)
    if done.returncode:
        raise NoLinkError(f"cannot set up the routes: {' '.join(done.stderr.split())}")


def _carry(device: int, link: Link, stop: threading.Event) -> None:
    with contextlib.suppress(PermissionError):
        # TCP takes a late packet for a full queue. A nice value would count only within its autogroup.
        os.sched_setscheduler(0, os.SCHED_FIFO, os.sched_param(2))
    while not stop.is_set():
        seconds = min(max(link.next_arrival() - time.monotonic(), 0.0), _STOP_SECONDS)
        if select.select([device], [], [], seconds)[0] and (packet := os.read(device, _PACKET_BYTES))[_IP_AT] == _IPV4:
            link.send(packet, time.monotonic())
        for packet in link.arrived(time.monotonic()):
            os.write(device, packet)
