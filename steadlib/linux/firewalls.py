"""Recognize the firewall that a host's administrator has enabled."""

from __future__ import annotations

import os
import re
from pathlib import Path

from steadlib.linux import procfs


def find_firewall(root: Path = Path("/")) -> str:
    """Return "ufw" or "firewalld" if it is enabled, so that advice can use its commands."""
    if re.search(rb'(?m)^ENABLED="?yes', procfs.read_proc_file(f"{root}/etc/ufw/ufw.conf")):
        return "ufw"
    unit = root / "etc/systemd/system/multi-user.target.wants/firewalld.service"
    return "firewalld" if os.path.lexists(unit) else ""
