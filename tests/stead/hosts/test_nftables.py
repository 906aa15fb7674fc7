"""Install nftables with the package manager of a host."""

import subprocess

from stead.hosts import nftables


def test_a_host_without_apt_uses_dnf_and_reports_its_failure(tmp_path):
    (tmp_path / "dnf").write_text('#!/bin/sh\necho "$@"; exit 3\n')
    (tmp_path / "dnf").chmod(0o755)
    script = nftables.INSTALL_SCRIPT.replace("$PATH:/usr/sbin:/sbin", str(tmp_path))
    assert str(tmp_path) in script, "the script must not find this machine's package manager"
    result = subprocess.run(["sh", "-c", script], capture_output=True, text=True, check=False)
    assert (result.returncode, result.stdout.split()[-2:]) == (3, ["install", "nftables"])
