"""End-to-end test of the depot (the package server) under its sandboxed systemd unit.

The options are those in docs/reference/depot-server.md.
"""

from __future__ import annotations

import shlex
import subprocess
from pathlib import Path

import pytest

from supervisor.systemd.systemd_unit import render_unit
from tests.support.lab.lab import Lab

pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.timeout(1400)]
DATA = "--data /var/lib/stead-depot"
ENVIRONMENT = (
    "export PATH=/hab/bin:$PATH SSL_CERT_FILE=/etc/ssl/depot.crt "
    "STEAD_DEPOT_URL=https://localhost:9636; cd /root; set -e\n"
)
PLAN = """[package]
name = "blob"
version = "1.0.0"
[build]
network = false
[steps]
install = 'head -c 300000 /dev/urandom >"$out/blob"'
"""
PUBLISH = f"""
echo 'a long password of ops' | stead depot password ops {DATA}
export STEAD_TOKEN=$(echo 'a long password of ops' | stead depot login --account ops)
stead depot token create --account ops {DATA}
stead origin create acme
stead origin key upload acme
stead pkg upload results/*.hart --channel stable
stead pkg install acme/blob --root "$(mktemp -d)" --cache-key-path /hab/cache/keys
"""


def run(lab: Lab, host: str, script: str) -> str:
    result = lab.run(host, ENVIRONMENT + script)
    assert result.returncode == 0, (
        result.stderr + lab.run(host, "journalctl -u stead-depot -n 30").stdout
    )
    return result.stdout


def prepare_host(lab: Lab, release: Path, tmp_path: Path) -> str:
    """Boot a host with Stead, a TLS certificate, and a package to upload."""
    (host,) = lab.boot(1)
    lab.run_checked(
        host,
        "tar -xzf - -C /; useradd --system --user-group stead-depot",
        next(release.glob("*.tar.gz")).read_bytes(),
    )
    request = (
        "req -x509 -newkey rsa:2048 -nodes -subj /CN=localhost -addext "
        "subjectAltName=DNS:localhost -keyout depot.key -out depot.crt"
    )
    subprocess.run(["openssl", *request.split()], cwd=tmp_path, check=True, capture_output=True)
    for name in ("depot.crt", "depot.key"):
        lab.run_checked(
            host, f"mkdir -p /etc/ssl; cat >/etc/ssl/{name}", (tmp_path / name).read_bytes()
        )
    run(
        lab,
        host,
        f"mkdir blob; echo {shlex.quote(PLAN)} >blob/plan.toml; stead origin key generate acme; "
        "stead pkg build blob --origin acme",
    )
    return host


def start_depot(lab: Lab, host: str, options: str, *settings: str) -> None:
    """Start an empty depot. `settings` are further lines of the unit."""
    unit = render_unit(depot=True, program="/hab/bin/stead", root="/hab", url="")
    tls = "0.0.0.0:9636 --tls-cert /etc/ssl/depot.crt --tls-key /etc/ssl/depot.key"
    unit = unit.replace("127.0.0.1:9636", "\n".join([f"{tls} {options}", *settings]))
    lab.run_checked(host, "cat >/etc/systemd/system/stead-depot.service", unit.encode())
    run(
        lab,
        host,
        "systemctl daemon-reload; systemctl stop stead-depot; rm -rf /var/lib/stead-depot; "
        "systemctl start stead-depot",
    )
    run(
        lab,
        host,
        "timeout 60 bash -c 'until : </dev/tcp/127.0.0.1/9636; do sleep 0.2; done' 2>/dev/null",
    )
    # Mode 2 means that the unit's system call filter is active.
    assert "Seccomp:\t2" in run(
        lab, host, "cat /proc/$(systemctl show --value -p MainPID stead-depot)/status"
    )


def test_sandboxed_depot_stores_packages_on_disk_and_in_s3(
    lab: Lab, release: Path, tmp_path: Path
) -> None:
    host = prepare_host(lab, release, tmp_path)
    start_depot(lab, host, "--direct-downloads")
    run(lab, host, PUBLISH)
    run(lab, host, f"stead depot backup /backup/depot {DATA}; systemctl restart stead-depot")

    endpoint = lab.create_bucket("packages").removesuffix("/packages")
    # SSL_CERT_FILE is needed because the host has no CA certificates.
    credentials = (
        "Environment=AWS_ACCESS_KEY_ID=test AWS_SECRET_ACCESS_KEY=test "
        "SSL_CERT_FILE=/etc/ssl/depot.crt"
    )
    start_depot(lab, host, f"--blobs s3://packages/depot?endpoint={endpoint}", credentials)
    run(lab, host, PUBLISH)
