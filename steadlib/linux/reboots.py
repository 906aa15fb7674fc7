"""Find out whether a system needs a reboot, and whether a program forbids one."""

from __future__ import annotations

import re
from contextlib import suppress
from pathlib import Path
from typing import Final

# This prints what programs currently block, such as `s "shutdown:sleep"`. APT blocks shutdowns
# while it installs. `systemctl reboot` either ignores that, or also refuses if anyone is logged in.
READ_INHIBITORS: Final = (
    "busctl get-property org.freedesktop.login1 /org/freedesktop/login1 "
    "org.freedesktop.login1.Manager BlockInhibited || true"
)


def blocks_shutdown(inhibitors: str) -> bool:
    """Interpret the output of READ_INHIBITORS."""
    return re.search(r'(?m)^s "[^"]*\bshutdown\b', inhibitors) is not None


def is_reboot_due(root: Path = Path("/")) -> bool:
    return (root / "run/reboot-required").exists() or has_newer_kernel(root)


def has_newer_kernel(root: Path) -> bool:
    """Return whether a kernel has been installed since the host booted.

    Only Debian and Ubuntu create /run/reboot-required, and only with certain packages installed.
    """
    with suppress(OSError):
        boot_time = re.search(rb"(?m)^btime (\d+)$", (root / "proc/stat").read_bytes())
        install_times = [kernel.stat().st_ctime for kernel in root.glob("boot/vmlinuz-*")]
        return boot_time is not None and max(install_times, default=0) > int(boot_time[1])
    return False
