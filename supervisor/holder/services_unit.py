"""Provide a second systemd unit for the services' cgroups, where the holder's own unit cannot.

systemd cannot start a process in a cgroup that has enabled controllers for its children, so it
could not restart a crashed holder while services with limits are running. `DelegateSubgroup=`
prevents this only in systemd 254 to 257: older versions ignore it, and newer ones start the process
in the unit's cgroup before they move it. With these, the holder starts a transient, delegated unit
that systemd never has to start again. Its only own process is a `sleep` that keeps it active.
"""

from __future__ import annotations

import os
import re
import time
from dataclasses import dataclass
from typing import Final

from supervisor.holder.cgroup import HOLDER_CGROUP, ControlGroup

# systemd can be slow to respond during boot. A timeout leaves the services without limits.
COMMAND_TIMEOUT_S: Final = 60.0
STOP_TIMEOUT_S: Final = 2.0  # systemd removes the cgroup as soon as it has reaped one process.
SUBGROUP_VERSIONS: Final = range(254, 258)
# Restrictions that are attached to a unit's cgroup, and that services in another unit would escape.
RESTRICTIONS: Final = (
    *("MemoryMax", "MemoryHigh", "MemorySwapMax", "MemoryLimit", "CPUQuotaPerSecUSec"),
    *("AllowedCPUs", "AllowedMemoryNodes", "IOReadBandwidthMax", "IOWriteBandwidthMax"),
    *("IOReadIOPSMax", "IOWriteIOPSMax", "DevicePolicy", "DeviceAllow", "BPFProgram"),
    *("IPAddressDeny", "IPIngressFilterPath", "IPEgressFilterPath", "SocketBindDeny"),
    "RestrictNetworkInterfaces",
)
# The values that `systemctl show` prints for a restriction that is not set. "~" is an empty list of
# denied network interfaces.
UNRESTRICTED: Final = frozenset({"", "infinity", "auto", "~"})
PROPERTIES: Final = (
    "Type=exec",
    "Delegate=yes",
    "TasksMax=infinity",
    # The services must survive the loss of the `sleep` process and an OOM kill of one of them.
    "KillMode=process",
    "OOMPolicy=continue",
    "KillSignal=SIGKILL",
    "SuccessExitStatus=SIGKILL",
    "RefuseManualStop=yes",
)
# systemd 252 writes a semicolon to the unit file in a form that it warns about at each reload.
IDLE_COMMAND: Final = ("/bin/sh", "-c", "trap '' HUP INT TERM && exec sleep infinity")


def find_restrictions(properties: str) -> list[str]:
    """Return the names of the restrictions that are set in the output of `systemctl show`."""
    pairs = (line.partition("=") for line in properties.splitlines())
    return sorted({name for name, _, value in pairs if value not in UNRESTRICTED})


def starts_in_subgroup() -> bool:
    """Return whether systemd starts a main process directly in its `DelegateSubgroup=`."""
    try:
        version = re.match(r"systemd (\d+)", _run("systemctl", "--version"))
    except OSError:
        return False
    return version is not None and int(version[1]) in SUBGROUP_VERSIONS


@dataclass(frozen=True, slots=True)
class ServicesUnit:
    """The transient unit that contains the services of the holder in `holder_directory`.

    `suffix` distinguishes the units of several supervisors on one host.
    """

    holder_directory: str
    suffix: str

    @property
    def directory(self) -> str:
        """The unit's cgroup, which is in the same slice as the holder's unit."""
        return f"{self.holder_directory.rpartition('/')[0]}/stead-services-{self.suffix}.service"

    @property
    def exists(self) -> bool:
        return os.path.isdir(self.directory)  # noqa: PTH112

    def start(self) -> str:
        """Start the unit unless an earlier holder has. Return the reason for a failure, or ""."""
        if self.exists:
            return ""
        *_, slice_name, holder_unit = self.holder_directory.split("/")
        if os.getppid() != 1 or not holder_unit.endswith(".service"):
            return "the supervisor does not run as a systemd unit"
        if os.geteuid() != 0:
            return "a unit that does not run as root needs systemd 254 to 257"
        try:
            properties = _run("systemctl", "show", "-p", ",".join(RESTRICTIONS), holder_unit)
            if restrictions := find_restrictions(properties):
                return f"a unit that sets {restrictions[0]} needs systemd 254 to 257"
            _run(
                "systemd-run",
                "--quiet",
                "--collect",
                f"--unit={self.directory.rpartition('/')[2]}",
                f"--slice={slice_name if slice_name.endswith('.slice') else '-.slice'}",
                f"--description=Services of {holder_unit}",
                f"--property=Before={holder_unit}",  # Units stop in the reverse order.
                *(f"--property={setting}" for setting in PROPERTIES),
                *IDLE_COMMAND,
            )
        except OSError as error:
            return f"cannot start a systemd unit for the services: {error}"
        return ""

    def stop(self) -> None:
        """Stop the unit, and wait for its removal so that the next holder can start it again."""
        ControlGroup([f"{self.directory}/{HOLDER_CGROUP}"]).kill()
        deadline = time.monotonic() + STOP_TIMEOUT_S
        while self.exists and time.monotonic() < deadline:
            time.sleep(0.01)


def _run(*argv: str) -> str:
    """Run a program and return its output. Raise OSError if it fails."""
    import subprocess  # Only holders under systemd need this module, which costs memory.

    try:
        result = subprocess.run(
            argv, capture_output=True, text=True, timeout=COMMAND_TIMEOUT_S, check=False
        )
    except subprocess.TimeoutExpired:
        raise OSError(f"{argv[0]} timed out") from None
    if result.returncode != 0:
        raise OSError(f"{argv[0]}: {result.stderr.strip()}")
    return result.stdout
