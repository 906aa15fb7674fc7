"""A shell script that starts an installed Stead supervisor under systemd in a QEMU guest."""

from __future__ import annotations

STEAD = "/hab/bin/stead"
SET_UP_HOST = f"""
useradd --system --user-group hab
{STEAD} sup unit > /etc/systemd/system/stead.service
systemctl enable --now stead
{STEAD} sup status --wait 120
"""
