"""A QEMU guest with one CPU, 1 GiB of memory and no swap.

Use a guest inside `loopback_only`. Its PORTS are forwarded from the same ports on the loopback
interface of that network namespace, and it cannot open connections to the outside.
"""

import functools
import os
import platform
import re
import shlex
import shutil
import subprocess
from pathlib import Path

from tests.support import debian
from tests.support.lab.lab import ROUTER, Lab
from tests.support.machines.image import READY_LINE, pack_disk
from tests.support.waiting import until

HOST = "root@127.0.0.1"
PORTS = (22, 443, 8000)
LAB_TAP = "guest"
# This only guards against hangs. An emulated guest is 10 to 30 times slower than a real machine.
DEADLINE_S = 600
KVM_PROBE_S = 20  # A working KVM boots the kernel in about one second.
MACHINES = {"x86_64": "pc", "aarch64": "virt"}
EMULATED_CPUS = {"x86_64": "Westmere", "aarch64": "cortex-a72"}
CONSOLES = {"x86_64": "ttyS0", "aarch64": "ttyAMA0"}
# Without address randomization, QEMU can reuse the code that it has translated for other processes.
KERNEL_OPTIONS = (
    "quiet panic=-1 mitigations=off norandmaps nokaslr no_timer_check cryptomgr.notests "
    "systemd.journald.forward_to_console"
)
SSH_CONFIG = """
IdentityFile {image}/key
IdentitiesOnly yes
UserKnownHostsFile {image}/known_hosts
BatchMode yes
ConnectTimeout 120
ServerAliveInterval 60
KexAlgorithms curve25519-sha256
"""


def find_obstacle(architecture: str) -> str:
    """Return the reason why no guest of this architecture can run here, or an empty string."""
    for program in (f"qemu-system-{architecture}", "qemu-img"):
        if not shutil.which(program):
            return f"needs {program}: apt-get install qemu-system-x86 qemu-system-arm qemu-utils"
    return debian.find_bootstrap_obstacle()


def build_base_command(image: Path, architecture: str) -> list[str]:
    return [
        *(f"qemu-system-{architecture}", "-machine", MACHINES[architecture]),
        *("-smp", "1", "-m", "1024", "-nodefaults", "-display", "none", "-no-reboot"),
        *("-kernel", f"{image}/kernel"),
    ]


@functools.cache
def choose_accelerator(image: Path, architecture: str) -> tuple[str, ...]:
    """Return the options for KVM if it works, and those for emulation otherwise."""
    kvm = ("-accel", "kvm", "-cpu", "host")
    if architecture == platform.machine() and os.access("/dev/kvm", os.R_OK | os.W_OK):
        # Nested KVM can hang. Without a disk, a kernel that runs will panic, and QEMU exits with 0.
        probe = [*build_base_command(image, architecture), *kvm, "-append", KERNEL_OPTIONS]
        if subprocess.run(["timeout", str(KVM_PROBE_S), *probe], check=False).returncode == 0:
            return kvm
    return ("-accel", "tcg", "-cpu", EMULATED_CPUS[architecture])


class Guest:
    """A virtual machine whose disk is a throwaway overlay of an image.

    `directory/bin/ssh` logs in to it, and `directory/console` has its kernel log and its journal.
    """

    def __init__(self, image: Path, architecture: str, directory: Path) -> None:
        self.architecture, self.directory, self._image = architecture, directory, image
        self._lab_address = ""
        self._qemu: subprocess.Popen[bytes] | None = None
        self._ssh = directory / "bin/ssh"
        self._ssh.parent.mkdir(parents=True)
        (directory / "ssh_config").write_text(SSH_CONFIG.format(image=image))
        self._ssh.write_text(f'#!/bin/sh\nexec /usr/bin/ssh -F {directory}/ssh_config "$@"\n')
        self._ssh.chmod(0o755)
        (directory / "console").touch()
        self._drives = ["-drive", "file=disk,format=qcow2,if=virtio"]
        overlay = ("-f", "qcow2", "-F", "raw", "-b", image / "disk", "disk")
        debian.run("qemu-img", "create", *overlay, cwd=directory)

    def preinstall(self, archive: Path) -> None:
        """Extract a release archive to a disk that becomes /hab. Call this before the first boot.

        The guest would need minutes to extract the archive itself.
        """
        debian.run("tar", "-xzf", archive, cwd=self.directory)
        pack_disk(self.directory / "hab", self.directory / "hab-disk")
        shutil.rmtree(self.directory / "hab")
        self._drives += ["-drive", "file=hab-disk,format=raw,if=virtio"]

    def join(self, lab: Lab) -> str:
        """Become a host of a lab, and return the login. Use the guest in the lab's network."""
        login = lab.add_tap(LAB_TAP, self._image / "key", self._image / "known_hosts")
        self._lab_address = lab.address(login)
        return login

    def boot(self) -> None:
        """Start the guest, and wait until it accepts logins."""
        forwards = ",".join(f"hostfwd=tcp:127.0.0.1:{port}-:{port}" for port in PORTS)
        boots = self.read_console().count(READY_LINE)
        accelerator = choose_accelerator(self._image, self.architecture)
        kernel_options = f"console={CONSOLES[self.architecture]} {KERNEL_OPTIONS}"
        options: tuple[str, ...] = ()
        if self._lab_address:  # The guest's clock must agree with those of the other hosts.
            kernel_options += f" lab_address={self._lab_address} lab_router={ROUTER}"
            options = ("-netdev", f"tap,id=lab,ifname={LAB_TAP},script=no,downscript=no")
            options += ("-device", "virtio-net-pci,netdev=lab,romfile=")
        elif "tcg" in accelerator:
            # The guest's clock counts instructions, so a slow host breaks no deadline in it.
            options = ("-icount", "shift=0")
        command = [
            *build_base_command(self._image, self.architecture),
            *accelerator,
            *("-initrd", f"{self._image}/initrd"),
            *("-append", kernel_options),
            *("-chardev", "file,id=console,path=console,append=on", "-serial", "chardev:console"),
            *self._drives,
            *("-device", "virtio-rng-pci"),
            *("-netdev", f"user,id=net,restrict=on,ipv6=off,{forwards}"),
            *("-device", "virtio-net-pci,netdev=net,romfile="),
            *options,
        ]
        # The guest must not outlive a test process that is killed.
        self._qemu = qemu = subprocess.Popen(
            ["setpriv", "--pdeathsig", "KILL", *command],
            cwd=self.directory,
            stdin=subprocess.DEVNULL,
        )

        until(
            "the guest has booted",
            lambda: self.read_console().count(READY_LINE) > boots or qemu.poll() is not None,
            within_s=DEADLINE_S,
            interval_s=0.5,
        )
        self.run("true")

    def reboot(self) -> None:
        """Let systemd shut the guest down, and boot it again."""
        assert self._qemu is not None
        self.run("systemd-run --on-active=1 --timer-property=AccuracySec=1ms systemctl reboot")
        assert self._qemu.wait(DEADLINE_S) == 0
        self.boot()

    def cut_power(self) -> None:
        """Kill QEMU, which loses all writes that the guest's kernel has not sent to the disk."""
        if self._qemu is not None:
            self._qemu.kill()
            self._qemu.wait()

    def run(
        self, script: str, *, stdin: bytes = b"", timeout_s: int = DEADLINE_S, server_port: int = 0
    ) -> str:
        """Run a shell script as root in a new SSH connection, and return its output.

        While it runs, `server_port` on the guest's loopback interface leads to the test's server.
        """
        forward = [f"-R{server_port}:127.0.0.1:{server_port}"] if server_port else []
        result = subprocess.run(
            [self._ssh, *forward, HOST, f"sh -ec {shlex.quote(script)}"],
            input=stdin,
            capture_output=True,
            check=False,
            timeout=timeout_s,
        )
        output = result.stdout.decode(errors="replace")
        assert result.returncode == 0, f"{script}\n{output}{result.stderr.decode(errors='replace')}"
        return output.strip()

    def list_oom_kills(self, *, timeout_s: int = DEADLINE_S) -> list[int]:
        """Return the PIDs that the OOM killer has killed since the boot.

        Fail if the whole guest has run out of memory, as opposed to one cgroup.
        """
        log = self.run("dmesg --level=info | grep oom-kill: || true", timeout_s=timeout_s)
        kills = re.findall(r"constraint=(\w+),.*,pid=(\d+),", log)
        assert all(constraint == "CONSTRAINT_MEMCG" for constraint, _ in kills), log
        return [int(pid) for _, pid in kills]

    def read_console(self) -> str:
        return (self.directory / "console").read_text(errors="replace")
