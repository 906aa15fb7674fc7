"""Fresh hosts: minimal Debian systems with systemd and sshd, in a network that has a name server,
an authority, and no way out.
"""

from __future__ import annotations

import json
import os
import shlex
import shutil
import subprocess
import sys
import threading
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

from tests.support import debian
from tests.support.aws.fake_aws import serving
from tests.support.certificates.pebble import Pebble, pebble, programs
from tests.support.lab.apt_mirror import build_mirror
from tests.support.network_isolation import entered, loopback_only
from tests.support.scramble import unscramble
from tests.support.waiting import until

# Add only packages that all common cloud images have. Hosts can install those of mirror.py.
PACKAGES = ("systemd", "openssh-server", "sudo", "apt", "tzdata")
ROUTER = "192.0.2.1"
# A system on the kernel of this machine: what belongs to all of its systems is read-only.
BOOT = r"""
root=$1/root
mount --make-rprivate /
mount -t overlay -o "lowerdir=$2,upperdir=$1/changes,workdir=$1/work,volatile" overlay "$root"
[ ! -d "$1/disk" ] || { mkdir -p "$root/hab"; mount --bind "$1/disk" "$root/hab"; }
mount -t proc proc "$root/proc"
mount --bind -o ro "$root/proc/sys" "$root/proc/sys"
mount -t sysfs -o ro sysfs "$root/sys"
mount -t cgroup2 cgroup2 "$root/sys/fs/cgroup"
mount -t tmpfs -o mode=755 tmpfs "$root/dev"
for device in null:1:3 zero:1:5 full:1:7 random:1:8 urandom:1:9 tty:5:0; do
  mknod -m 666 "$root/dev/${device%%:*}" c $(echo "${device#*:}" | tr : ' ')
done
mkdir -p "$root/dev/pts" "$root/dev/net" "$root/.old"
mknod -m 666 "$root/dev/net/tun" c 10 200
mount -t devpts -o newinstance,ptmxmode=666,gid=5 devpts "$root/dev/pts"
ln -s pts/ptmx "$root/dev/ptmx"
chroot "$root" sh -ec "$3"
cd "$root"
pivot_root . .old
umount -l /.old
exec env -i container=test setpriv --bounding-set -sys_time,-sys_module,-sys_rawio /lib/systemd/systemd
"""  # noqa: E501
FIRST_BOOT = """
useradd --create-home --password '*' deploy
mkdir /home/deploy/.ssh
echo {key} > /home/deploy/.ssh/authorized_keys
chown -R deploy: /home/deploy/.ssh
echo 'deploy ALL=(ALL) NOPASSWD: ALL' > /etc/sudoers.d/deploy
echo {name} > /etc/hostname
echo '127.0.0.1 localhost {name}' > /etc/hosts
echo 'nameserver {router}' > /etc/resolv.conf
: > /etc/machine-id
rm -f /etc/apt/sources.list.d/*
echo 'deb [trusted=yes] file:/srv/mirror ./' > /etc/apt/sources.list
systemctl --quiet mask getty.target console-getty.service systemd-binfmt.service timers.target
"""
INSTALL_ON_DEMAND = """
command -v nft || { apt-get -qq update; apt-get -qqy install nftables; } </dev/null
"""
# All systems on one kernel would otherwise share its boot ID.
NEW_BOOT_ID = """
cat /proc/sys/kernel/random/uuid > /dev/boot_id
mount --bind /dev/boot_id /proc/sys/kernel/random/boot_id
"""


def find_skip_reason() -> str:
    """Why there can be no such hosts here; empty if there can."""
    return debian.impossible() or ("" if control_groups() else "needs control groups of version 2")


def control_groups() -> Path | None:
    mounts = (line.split() for line in Path("/proc/mounts").read_text().splitlines())
    return next(
        (
            Path(place)
            for _, place, kind, options, *_ in mounts
            if kind == "cgroup2" and options.startswith("rw")
        ),
        None,
    )


class Lab:
    """`folder/bin/ssh` reaches the hosts as `web1.test`, `web2.test` and so on."""

    def __init__(self, folder: Path, system: Path, network: int, authority: Pebble) -> None:
        self.folder, self.system, self.authority = folder, system, authority
        self._id = f"{os.getpid()}-{network}"
        self.network = Path(f"/proc/{network}/ns/net")
        self.nsenter = ["nsenter", f"--net={self.network}"]
        self._hosts: dict[str, subprocess.Popen[bytes]] = {}
        self._mirror = build_mirror(system)
        self._count, self.servers = 0, ExitStack()
        (folder / "bin").mkdir()
        subprocess.run(
            ["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", folder / "key"], check=True
        )
        host_key = (system / "etc/ssh/ssh_host_ed25519_key.pub").read_text()
        (folder / "known_hosts").write_text(f"* {host_key}")
        (folder / "ssh_config").write_text(
            f"IdentityFile {folder}/key\nUserKnownHostsFile {folder}/known_hosts\nBatchMode yes\n"
        )
        # For a command outside the lab's network, this script is a jump host. It says so, and the
        # command then sends nothing to the hosts' addresses by itself.
        (folder / "bin/ssh").write_text(
            f'#!/bin/sh\n[ "$1" != -G ] || [ /proc/self/ns/net -ef {self.network} ] || '
            "echo proxyjump lab\n"
            f'exec {shlex.join(self.nsenter)} /usr/bin/ssh -F {folder}/ssh_config "$@"\n'
        )
        (folder / "bin/ssh").chmod(0o755)

    def boot(self, count: int, *, with_disk: bool = False) -> list[str]:
        """Boot new hosts, and return them once they accept logins.

        With `with_disk`, /hab is not part of the host's overlay, so it can hold overlays itself.
        """
        hosts = [self._create(with_disk=with_disk) for _ in range(count)]
        for host in hosts:
            self._await_login(host)
        return hosts

    def delay_ssh(self, round_trip_ms: int) -> None:
        relay = f"{sys.executable} -IS {Path(__file__).with_name('slow_link.py')}"
        with (self.folder / "ssh_config").open("a") as config:
            config.write(f"Host *\n  ProxyCommand {relay} %h %p {round_trip_ms}\n")

    def add_tap(self, interface: str, key: Path, known_hosts: Path) -> str:
        """Create the network interface of a virtual machine, and return the login of its root."""
        self._count += 1
        name = f"web{self._count}.test"
        with (self.folder / "ssh_config").open("a") as config:
            config.write(f"Host {name}\n  HostName {self.address(name)}\n  IdentityFile {key}\n")
        with (self.folder / "known_hosts").open("a") as keys:
            keys.write(known_hosts.read_text())
        script = f"ip tuntap add {interface} mode tap; ip link set {interface} up master lab"
        subprocess.run([*self.nsenter, "sh", "-ec", script], check=True)
        return f"root@{name}"

    def switch_on(self, host: str, script: str = "true") -> None:
        """Boot a host again after `lose`, with the disk that it had. `script` runs first."""
        name = host.removeprefix("deploy@").removesuffix(".test")
        # A volatile overlay refuses to be mounted twice.
        shutil.rmtree(self.folder / name / "work/work")
        # Connections that cannot close keep the old network namespace alive for minutes.
        subprocess.run(
            [*self.nsenter, "ip", "link", "delete", name], capture_output=True, check=False
        )
        until(
            f"{name} has no cable",
            lambda: (
                subprocess.run(
                    [*self.nsenter, "ip", "link", "show", name], capture_output=True, check=False
                ).returncode
            ),
        )
        self._start(name, script)
        self._await_login(host)

    def complete_reboots(self) -> list[str]:
        """Boot the hosts that have shut down, each with a new boot ID, and return them."""
        stopped = [host for host, process in self._hosts.items() if process.poll() is not None]
        for host in stopped:
            self.lose(host)
            self.switch_on(host, NEW_BOOT_ID)
        return stopped

    def _await_login(self, host: str) -> None:
        until(f"{host} accepts logins", lambda: self.run(host, "true").returncode == 0)

    def _create(self, *, with_disk: bool = False) -> str:
        self._count += 1
        name = f"web{self._count}"
        for each in ("root", "changes", "work", *(["disk"] if with_disk else [])):
            (self.folder / name / each).mkdir(parents=True)
        shutil.copytree(self._mirror, self.folder / name / "changes/srv/mirror")
        with (self.folder / "ssh_config").open("a") as config:
            config.write(f"Host {name}.test\n  HostName {self.address(f'deploy@{name}.test')}\n")
        self._start(
            name,
            FIRST_BOOT.format(
                key=(self.folder / "key.pub").read_text().strip(), name=name, router=ROUTER
            ),
        )
        return f"deploy@{name}.test"

    def _start(self, name: str, first_boot: str) -> None:
        place, address = self.folder / name, self.address(f"deploy@{name}.test")
        self._group(name).mkdir(exist_ok=True)
        namespaces = "unshare --net --pid --mount --ipc --uts --cgroup --fork --kill-child"
        start = f'echo $$ > {self._group(name)}/cgroup.procs; exec {namespaces} sh -ec "$@"'
        with (place / "log").open("wb") as log:
            argv = ["sh", "-ec", start, "sh", BOOT, "sh", place, self.system, first_boot]
            process = subprocess.Popen(
                [*self.nsenter, *argv], stdin=subprocess.DEVNULL, stdout=log, stderr=log
            )
        self._hosts[f"deploy@{name}.test"] = process
        until(
            f"{name} has a network",
            lambda: Path(f"/proc/{process.pid}/task/{process.pid}/children").read_text(),
        )
        cable = (
            f"ip link add {name} up master lab type veth peer name eth0 address "
            f"02:00:00:00:00:{address[-2:]} netns {process.pid}"
        )
        own = (
            f"ip link set eth0 up; ip address add {address}/24 dev eth0; "
            f"ip route add default via {ROUTER}"
        )
        subprocess.run(
            [*self.nsenter, "sh", "-ec", f"{cable}; nsenter -t {process.pid} -n sh -ec '{own}'"],
            check=True,
        )

    def _group(self, name: str) -> Path:
        return Path(f"{control_groups()}/stead-lab-{self._id}-{name}")

    def address(self, host: str) -> str:
        return f"192.0.2.{10 + int(host.partition('web')[2].removesuffix('.test'))}"

    def get_namespace(self, host: str) -> Path:
        """Return the network namespace of a running host."""
        return Path(f"/proc/{self._hosts[host].pid}/ns/net")

    def run_nft(self, host: str, script: str) -> str:
        """Run this machine's `nft` in the network of a host, which may not have that program."""
        argv = ["nsenter", f"--net={self.get_namespace(host)}", "nft", "-f", "-"]
        return subprocess.check_output(argv, input=script, text=True)

    def point(self, domain: str, *hosts: str) -> None:
        """DNS leads to these hosts."""
        with entered(self.network):
            self.authority.point(domain, *map(self.address, hosts))

    def bucket(self, name: str) -> str:
        """The address of one in an object store."""
        address = f"http://{ROUTER}:9000/{name}"
        self.serve(
            [Path(sys.executable).with_name("moto_server"), f"--host={ROUTER}", "--port=9000"],
            address,
            "-f",
            "-X",
            "PUT",
        )
        return address

    def serve(self, argv: Sequence[str | Path], address: str, *request: str) -> None:
        """Run a server in the network of the hosts; returns when it has answered a request."""
        server = subprocess.Popen(
            [*self.nsenter, *argv], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL
        )
        self.servers.callback(server.wait)
        self.servers.callback(server.kill)
        ask = [*self.nsenter, "curl", "-s", "--noproxy", "*", *request, address]
        until(
            f"{address} answers",
            lambda: subprocess.run(ask, capture_output=True, check=False).returncode == 0,
        )

    def webhook(self) -> tuple[str, list[dict[str, Any]]]:
        """The address of one, and the messages that it gets."""
        messages = list[dict[str, Any]]()

        class Receiver(BaseHTTPRequestHandler):
            def do_POST(self) -> None:
                messages.append(json.loads(self.rfile.read(int(self.headers["Content-Length"]))))
                self.send_response(204 if self.path == "/hooks/T0K3N" else 404)
                self.end_headers()

            def log_message(self, *_: object) -> None: ...

        with entered(self.network):
            server = ThreadingHTTPServer((ROUTER, 0), Receiver)
        self.servers.enter_context(serving(server))
        return f"http://{ROUTER}:{server.server_port}/hooks/T0K3N", messages

    def feed(self, host: str, script: str, stdin: bytes) -> None:
        """As root, a script that has to succeed. If it calls `nft`, that is installed first."""
        script = INSTALL_ON_DEMAND + script if "nft " in script else script
        argv = [self.folder / "bin/ssh", host, f"sudo sh -ec {shlex.quote(script)}"]
        done = subprocess.run(argv, input=stdin, capture_output=True, check=False, timeout=300)
        assert done.returncode == 0, done.stderr

    @contextmanager
    def requests(self, host: str, domain: str) -> Iterator[list[str]]:
        """The answers to requests that are sent one after the other meanwhile."""
        answers, over = list[str](), threading.Event()

        def ask() -> None:
            while not over.wait(0.05):
                answers.append(self.get(host, domain))

        (thread := threading.Thread(target=ask)).start()
        try:
            yield answers
        finally:
            over.set()
            thread.join()

    def run(self, host: str, script: str, given: str = "") -> subprocess.CompletedProcess[str]:
        """As root."""
        command = f"{'' if host.startswith('root@') else 'sudo '}sh -c {shlex.quote(script)}"
        timeout_s = 120 if host.startswith("root@") else 5  # An emulated guest is slow.
        argv = [self.folder / "bin/ssh", f"-oConnectTimeout={timeout_s}", host, command]
        result = subprocess.run(
            argv,
            input=given,
            capture_output=True,
            text=True,
            errors="replace",
            check=False,
            timeout=300,
        )
        result.stdout, result.stderr = unscramble(result.stdout), unscramble(result.stderr)
        return result

    def get(self, host: str, domain: str, path: str = "/", *, secure: bool = True) -> str:
        """The page by https, with a certificate of the authority; else the error."""
        argv = [
            "curl",
            "-sS",
            "--max-time",
            "60",
            "--noproxy",
            "*",
            "--cacert",
            self.folder / "root.pem",
        ]
        where = [
            "--resolve",
            f"{domain}:{443 if secure else 80}:{self.address(host)}",
            f"{'https' if secure else 'http'}://{domain}{path}",
        ]
        done = subprocess.run(
            [*self.nsenter, *argv, *where], capture_output=True, text=True, check=False
        )
        return (done.stdout + done.stderr).strip()

    def lose(self, *hosts: str) -> None:
        for host in hosts or list(self._hosts):
            process = self._hosts.pop(host)
            process.kill()
            process.wait()
            group = self._group(host.removeprefix("deploy@").removesuffix(".test"))
            until(
                f"{host} has ended",
                lambda group=group: "populated 0" in (group / "cgroup.events").read_text(),
            )
            for folder, _, _ in os.walk(group, topdown=False):
                with suppress(OSError):
                    Path(folder).rmdir()


@contextmanager
def lab(folder: Path, system: Path) -> Iterator[Lab]:
    """`system`: a root directory with PACKAGES."""
    programs()
    with ExitStack() as stack:
        with loopback_only():
            subprocess.run(
                [
                    "sh",
                    "-ec",
                    f"ip link add lab up type bridge; ip address add {ROUTER}/24 dev lab",
                ],
                check=True,
            )
            network = subprocess.Popen(["sleep", "infinity"])
            stack.callback(network.wait)
            stack.callback(network.kill)
            authority = stack.enter_context(pebble(folder / "authority", at=("ca.test", ROUTER)))
            authority.point("ca.test", ROUTER)
            (folder / "root.pem").write_text(authority.root())
        made = Lab(folder, system, network.pid, authority)
        stack.enter_context(made.servers)
        stack.callback(made.lose)
        yield made
