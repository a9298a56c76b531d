"""A virtual LAN of Linux network namespaces joined by a bridge, with fault injection for each host.

mDNS, TLS and a daemon's response to link loss can only be tested on real sockets. The bridge has
its own namespace and no namespace has an external route, so test traffic cannot reach the machine's
network.

A keeper process (`python lan.py HOSTS`) holds the namespaces open through file descriptors. They
are unnamed, so concurrent LANs cannot collide and nothing is left in /run/netns. When the owner
leaves the `with` block or dies, the keeper's stdin closes. The keeper then kills every process in
the namespaces and exits, and the kernel removes the bridge and the veth pairs. Processes are
started with `nsenter`, which execs the command, so signals reach the daemon directly.

This module requires Linux with iproute2, nftables and util-linux, and either root or unprivileged
user namespaces.
"""

from __future__ import annotations

import contextlib
import json
import os
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Mapping, Sequence
from functools import cache
from pathlib import Path
from types import TracebackType
from typing import Any, Self

MAX_HOSTS = 200
"""The maximum number of hosts on a LAN. They share a /24 subnet, and the bridge floods multicast to
every port.
"""

NETWORK = "10.77.0"
"""The /24 prefix of the hosts' IPv4 addresses. The LAN is isolated, so it cannot clash with a real
network.
"""

SECOND_NETWORK = "10.78.0"
"""The /24 prefix of the second network that `Lan.set_apart` creates."""

MULTICAST = "224.0.0.0/4"

KILL_TIMEOUT_S = 5.0
"""The time limit for killing a LAN's processes. They exit within milliseconds unless they are stuck
in the kernel.
"""

KEEPER_ENV_VAR = "CHINWAG_LAN"
"""The environment variable that tags a process with its keeper's PID and start time, so that
orphans of a killed keeper can be found.
"""

SYSCTLS = {
    "net/ipv6/conf/all/accept_dad": "0",
    "net/ipv6/conf/default/accept_dad": "0",
    "net/ipv6/conf/default/accept_ra": "0",
    "net/ipv6/conf/default/router_solicitations": "0",
}
"""The sysctls set in every namespace. They disable router discovery, and duplicate address
detection with its delay of 1 s.
"""

TOOLS = ("ip", "nft", "tc", "nsenter")


class LanError(RuntimeError):
    """Raised when a namespace, link or fault cannot be set up. The message includes the output of
    the failing tool.
    """


class Host:
    """A host on the virtual LAN. `address` is its IPv4 address and `link_local` its IPv6 address
    without the zone (`eth0`).
    """

    def __init__(self, lan: Lan, number: int) -> None:
        self._lan = lan
        self.number = number
        self.name = f"h{number}"
        self.address = f"{NETWORK}.{number}"
        self.link_local = f"fe80::43:57ff:fe00:{number:x}"
        self._mac = f"02:43:57:00:00:{number:02x}"
        self._port = f"port{number}"

    def popen(self, argv: Sequence[str], **kw: Any) -> subprocess.Popen[Any]:
        """Start a process on this host; the arguments are those of `subprocess.Popen`. It is killed
        when the LAN ends.
        """
        return self._lan._popen(self.number, argv, **kw)

    def run(
        self, argv: Sequence[str], *, timeout: float = 60.0, check: bool = False, **kw: Any
    ) -> subprocess.CompletedProcess[str]:
        """Run a command on this host, wait for it to exit and capture its output as text."""
        kw = {
            "stdout": subprocess.PIPE,
            "stderr": subprocess.PIPE,
            "stdin": subprocess.DEVNULL,
            "text": True,
        } | kw
        process = self.popen(argv, **kw)
        try:
            out, err = process.communicate(timeout=timeout)
        except BaseException:
            process.kill()
            process.communicate()
            raise
        if check and process.returncode:
            raise LanError(f"{self.name}: {' '.join(argv)}: {(err or out or '').strip()}")
        return subprocess.CompletedProcess(list(argv), process.returncode, out, err)

    def inside(self, argv: Sequence[str]) -> list[str]:
        """Wrap `argv` in an `nsenter` command that runs it on this host, for callers that cannot
        use `popen`.
        """
        return self._lan._wrap_in_nsenter(self.number, argv)

    def link(self, up: bool) -> None:
        """Bring this host's network link up or down, as if its cable were plugged in or pulled. Its
        IP addresses do not change.
        """
        self._lan._configure_bridge(f"link set {self._port} {'up' if up else 'down'}")

    def replug(self) -> None:
        """Delete and recreate this host's network interface. The new interface has the same
        addresses.
        """
        self._ip("link delete eth0")
        self._plug_in()

    def move_to(self, address: str) -> None:
        """Replace this host's IPv4 address, as happens when a DHCP server loses its leases."""
        self._ip(
            f"addr flush dev eth0 scope global\naddr add {address}/24 brd + dev eth0\nroute replace {MULTICAST} dev eth0"
        )
        self.address = address

    def slow(self, kbit: int) -> None:
        """Limit this host's link to `kbit` kbit/s in either direction."""
        burst = max(16 * 1024, kbit * 1000 // 8 // 50)  # 20 ms of traffic, or ten full packets
        for namespace_index, device in ((self.number, "eth0"), (0, self._port)):
            self._lan._run_tool(
                namespace_index,
                [
                    "tc",
                    "qdisc",
                    "replace",
                    "dev",
                    device,
                    "root",
                    "tbf",
                    "rate",
                    f"{kbit}kbit",
                    "burst",
                    f"{burst}b",
                    "latency",
                    "200ms",
                ],
            )

    def lossy(self, percent: float) -> None:
        """Drop `percent` of this host's packets in each direction. They are dropped on ingress so
        that the sender gets no error.
        """
        assert 0 <= percent <= 100, f"{percent} is not a valid percentage"
        for namespace_index, device in ((self.number, "eth0"), (0, self._port)):
            rules = f"add table netdev {device}\ndelete table netdev {device}\n"
            if percent:
                rules += f"add table netdev {device}\n"
                rules += f"add chain netdev {device} loss {{ type filter hook ingress device {device} priority 0; }}\n"
                rules += f"add rule netdev {device} loss numgen random mod 10000 < {round(percent * 100)} drop\n"
            self._lan._run_tool(namespace_index, ["nft", "-f", "-"], rules)

    def hear_only(self, *others: Host) -> None:
        """Accept packets only from the given hosts, as under Wi-Fi client isolation. With no
        arguments, remove the filter.
        """
        rules = "add table netdev guests\ndelete table netdev guests\n"
        if others:
            addresses = ", ".join(host.address for host in others)
            local = ", ".join(host.link_local for host in others)
            rules += "add table netdev guests\n"
            rules += "add chain netdev guests only { type filter hook ingress device eth0 priority 1; }\n"
            rules += f"add rule netdev guests only ip saddr != {{ {addresses} }} drop\n"
            rules += f"add rule netdev guests only ip6 saddr != {{ {local} }} drop\n"
        self._lan._run_tool(self.number, ["nft", "-f", "-"], rules)

    def heal(self) -> None:
        """Restore this host's normal connectivity: bring its link up and remove bandwidth limits,
        packet loss and filters.
        """
        self.link(True)
        self.lossy(0)
        self.hear_only()
        for namespace_index, device in ((self.number, "eth0"), (0, self._port)):
            self._lan._run_tool(
                namespace_index, ["tc", "qdisc", "replace", "dev", device, "root", "pfifo_fast"]
            )

    def _ip(self, batch: str) -> None:
        self._lan._run_tool(self.number, ["ip", "-batch", "-"], batch + "\n")

    def _plug_in(self) -> None:
        # The host's end of the veth pair is created and named directly in the host's namespace.
        peer = f"peer name eth0 address {self._mac} netns {self._lan._namespace_path(self.number)}"
        self._lan._configure_bridge(
            f"link add {self._port} type veth {peer}\nlink set {self._port} master lan up"
        )
        self._ip(
            f"link set eth0 up\naddr add {self.address}/24 brd + dev eth0\nroute add {MULTICAST} dev eth0"
        )


class Lan:
    """A context manager that creates hosts on one virtual switch, as in `with Lan(8) as lan:
    lan.hosts[0].run(["ip", "address"])`.
    """

    def __init__(self, hosts: int) -> None:
        assert 1 <= hosts <= MAX_HOSTS, f"a LAN has 1 to {MAX_HOSTS} hosts, not {hosts}"
        self.hosts = tuple(Host(self, number) for number in range(1, hosts + 1))
        self._keeper: subprocess.Popen[str] | None = None
        self._namespaces: list[int] = []
        self._has_user_namespace = False
        self._mark = ""
        self._processes: list[subprocess.Popen[Any]] = []
        self._switches = 1

    @staticmethod
    def why_not() -> str | None:
        """Return the reason why this system cannot create a virtual LAN, or None if it can."""
        return _probe_support()

    def __enter__(self) -> Self:
        kill_orphans()
        argv = [sys.executable, "-I", "-S", str(Path(__file__).resolve()), str(len(self.hosts))]
        self._keeper = subprocess.Popen(
            argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, start_new_session=True
        )
        try:
            self._set_up()
        except BaseException:
            self._tear_down()
            raise
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self._tear_down()

    def partition(self, *groups: Sequence[Host]) -> None:
        """Partition the LAN so that hosts reach only their own group. Unlisted hosts form one
        additional group.
        """
        named = {host for group in groups for host in group}
        assert len(named) == sum(len(group) for group in groups), "a host is in one group only"
        rest = [host for host in self.hosts if host not in named]
        # Giving each group its own bridge isolates it without relying on firewall rules.
        batch = []
        for number, group in enumerate([rest, *groups]):
            switch = "lan" if number == 0 else f"lan{number}"
            if number >= self._switches:
                batch += [
                    f"link add {switch} type bridge mcast_snooping 0 forward_delay 0",
                    f"link set {switch} up",
                ]
                self._switches += 1
            batch += [f"link set {host._port} master {switch}" for host in group]
        self._configure_bridge("\n".join(batch))

    def set_apart(self, hosts: Sequence[Host], between: Host) -> str:
        """Move `hosts` to a separate subnet, attach the host `between` to both subnets, and return
        its IP address on the new one.

        That host does not route packets between the subnets.
        """
        self.partition(hosts)
        self._configure_bridge(
            f"link add second type veth peer name eth1 netns {self._namespace_path(between.number)}\nlink set second master lan1 up"
        )
        between._ip(
            f"link set eth1 up\naddr add {SECOND_NETWORK}.{between.number}/24 brd + dev eth1"
        )
        for host in hosts:
            host.move_to(f"{SECOND_NETWORK}.{host.number}")
        return f"{SECOND_NETWORK}.{between.number}"

    def heal(self) -> None:
        """Remove all partitions and all host faults."""
        self.partition()
        for host in self.hosts:
            host.heal()

    def bytes_sent(self) -> list[int]:
        """Return the number of bytes that each host has sent, including Ethernet headers, as
        counted by the bridge.
        """
        links = json.loads(self._run_tool(0, ["ip", "-json", "-stats", "link"]))
        received = {link["ifname"]: int(link["stats64"]["rx"]["bytes"]) for link in links}
        return [received[host._port] for host in self.hosts]

    def _set_up(self) -> None:
        assert self._keeper is not None
        assert self._keeper.stdout is not None
        line = self._keeper.stdout.readline()
        if not line:
            raise LanError("the keeper of the namespaces died")
        answer = json.loads(line)
        if "error" in answer:
            raise LanError(answer["error"])
        self._namespaces = answer["namespaces"]
        self._has_user_namespace = answer["has_user_namespace"]
        self._mark = f"{self._keeper.pid}:{_read_start_time(self._keeper.pid)}"
        self._configure_bridge(
            "link add lan type bridge mcast_snooping 0 forward_delay 0\nlink set lan up"
        )
        for host in self.hosts:
            host._plug_in()

    def _tear_down(self) -> None:
        keeper = self._keeper
        if keeper is None:
            return
        assert keeper.stdin is not None
        assert keeper.stdout is not None
        self._keeper = None
        keeper.stdin.close()
        keeper.wait(KILL_TIMEOUT_S + 5)
        keeper.stdout.close()
        for process in self._processes:
            # The keeper has killed these processes. Reap them so that no zombies or open pipes
            # remain.
            process.wait(KILL_TIMEOUT_S)
            for stream in (process.stdin, process.stdout, process.stderr):
                if stream is not None:
                    with contextlib.suppress(OSError):
                        stream.close()

    def _namespace_path(self, namespace_index: int) -> str:
        """Return the /proc path of a host's network namespace. Index 0 is the namespace of the
        bridge.
        """
        assert self._keeper is not None, "the LAN is not up"
        return f"/proc/{self._keeper.pid}/fd/{self._namespaces[namespace_index]}"

    def _wrap_in_nsenter(self, namespace_index: int, argv: Sequence[str]) -> list[str]:
        enter = ["nsenter", f"--net={self._namespace_path(namespace_index)}"]
        if self._has_user_namespace:
            assert self._keeper is not None
            enter += [f"--user=/proc/{self._keeper.pid}/ns/user", "--preserve-credentials"]
        return [*enter, "--", *argv]

    def _popen(
        self,
        namespace_index: int,
        argv: Sequence[str],
        env: Mapping[str, str] | None = None,
        **kw: Any,
    ) -> subprocess.Popen[Any]:
        environment = dict(os.environ if env is None else env) | {KEEPER_ENV_VAR: self._mark}
        process = subprocess.Popen(
            self._wrap_in_nsenter(namespace_index, argv), env=environment, **kw
        )
        self._processes = [known for known in self._processes if known.poll() is None]
        self._processes.append(process)
        return process

    def _run_tool(self, namespace_index: int, argv: Sequence[str], text: str = "") -> str:
        process = self._popen(
            namespace_index,
            argv,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        )
        output, _ = process.communicate(text)
        if process.returncode:
            raise LanError(f"{' '.join(argv)} {text!r}: {output.strip()}")
        return str(output)

    def _configure_bridge(self, batch: str) -> None:
        self._run_tool(0, ["ip", "-batch", "-"], batch + "\n")


def kill_orphans() -> None:
    """Kill processes left over from virtual LANs whose supervising process has died. Running LANs
    are not affected.
    """
    for process in Path("/proc").glob("[0-9]*"):
        try:
            environment = (process / "environ").read_bytes()
        except OSError:
            continue  # The process has exited or belongs to another user.
        for entry in environment.split(b"\0"):
            name, _, mark = entry.decode(errors="replace").partition("=")
            if name == KEEPER_ENV_VAR and mark.count(":") == 1:
                keeper, started = mark.split(":")
                if not keeper.isdigit() or _read_start_time(int(keeper)) != started:
                    with contextlib.suppress(ProcessLookupError, PermissionError):
                        _kill_process(int(process.name))


def _read_start_time(pid: int) -> str:
    """Return a process's start time in clock ticks since boot, or "" if it has exited. The start
    time disambiguates reused PIDs.
    """
    try:
        stat = Path(f"/proc/{pid}/stat").read_text()
    except OSError:
        return ""
    state, *fields = stat.rpartition(")")[2].split()
    return "" if state in "ZX" else fields[18]


@cache
def _probe_support() -> str | None:
    if sys.platform != "linux":
        return "a LAN of network namespaces needs Linux"
    missing = [tool for tool in TOOLS if shutil.which(tool) is None]
    if missing:
        return f"not installed: {', '.join(missing)} (packages iproute2, nftables, util-linux)"
    try:
        with Lan(2) as lan:
            host = lan.hosts[0]
            host.lossy(1)
            host.slow(1000)
            host.heal()
    except (LanError, OSError) as error:
        return f"this system does not allow network namespaces here: {error}"
    return None


# The keeper process


def _kill_process(pid: int) -> None:
    if sys.platform != "linux":
        raise OSError("Network namespaces need Linux.")
    os.kill(pid, signal.SIGKILL)


def _become_root() -> None:
    """Enter a new user namespace that maps the current unprivileged user to root."""
    if sys.platform != "linux":
        raise OSError("User namespaces need Linux.")
    user, group = os.geteuid(), os.getegid()
    os.unshare(os.CLONE_NEWUSER)
    Path("/proc/self/setgroups").write_text("deny")
    Path("/proc/self/uid_map").write_text(f"0 {user} 1")
    Path("/proc/self/gid_map").write_text(f"0 {group} 1")


def _make_namespaces(count: int) -> tuple[list[int], bool]:
    """Create `count` network namespaces with loopback up. Return their file descriptors and whether
    a user namespace was needed.
    """
    if sys.platform != "linux":
        raise OSError("Network namespaces need Linux.")
    has_user_namespace = False
    try:
        os.unshare(os.CLONE_NEWNET)
    except PermissionError:
        _become_root()
        has_user_namespace = True
    namespaces = []
    for _ in range(count):
        os.unshare(os.CLONE_NEWNET)
        for name, value in SYSCTLS.items():
            with contextlib.suppress(FileNotFoundError):  # a kernel without IPv6
                Path("/proc/sys", name).write_text(value)
        subprocess.run(
            ["ip", "link", "set", "lo", "up"],
            check=True,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
        )
        namespaces.append(os.open("/proc/self/ns/net", os.O_RDONLY))
    return namespaces, has_user_namespace


def _kill_all(namespaces: Sequence[int]) -> None:
    """Kill all other processes in the namespaces, repeating the scan to catch any that fork in the
    meantime.
    """
    ours = {os.fstat(namespace).st_ino for namespace in namespaces}
    deadline = time.monotonic() + KILL_TIMEOUT_S
    while time.monotonic() < deadline:
        killed_any = False
        for process in Path("/proc").glob("[0-9]*"):
            try:
                is_inside = os.stat(process / "ns/net").st_ino in ours
                if is_inside and int(process.name) != os.getpid():
                    _kill_process(int(process.name))
                    killed_any = True
            except OSError:
                continue  # The process has exited or belongs to another user.
        if not killed_any:
            return
        time.sleep(0.01)


def _run_keeper(hosts: int) -> None:
    """Run the helper process that keeps a virtual LAN's network namespaces alive.

    It creates the namespaces and prints their file descriptors as JSON. When stdin closes, it kills
    every process inside them.
    """
    try:
        namespaces, has_user_namespace = _make_namespaces(hosts + 1)
    except (OSError, subprocess.CalledProcessError) as error:
        print(json.dumps({"error": str(error)}), flush=True)
        return
    print(
        json.dumps({"namespaces": namespaces, "has_user_namespace": has_user_namespace}), flush=True
    )
    sys.stdin.read()
    _kill_all(namespaces)


if __name__ == "__main__":
    _run_keeper(int(sys.argv[1]))
