"""Tests that a password or an IP allowlist is accepted only if it can be enforced.

The reverse proxy applies these restrictions, so the application's own port must be closed.
"""

import subprocess
from contextlib import nullcontext
from types import SimpleNamespace

import pytest

from stead.files.project_file import Project
from stead.hosts import nftables
from stead.hosts.login import Login
from stead.project import protection
from steadlib.errors import ConflictError, ErrorCode, SteadError
from supervisor.model.messages.service_status import IsolationNotice, ServiceRow
from tests.support.errors import raises_error


def build_host(failing_script):
    def run(script):
        if failing_script and getattr(nftables, failing_script) in script:
            raise SteadError("web1", "failed", exit_code=1)

    ssh = SimpleNamespace(run=run, login=Login.parse("web1"))
    return SimpleNamespace(label="web1", ssh=ssh, services={})


@pytest.mark.parametrize(
    "restriction", [{}, {"requires_password": True}, {"allowed_networks": ("10.0.0.0/8",)}]
)
@pytest.mark.parametrize(
    ("failing_script", "is_isolated", "published", "is_enforced"),
    [
        (None, True, (), True),
        (None, True, ("10.0.0.0/8",), True),
        (None, True, ("0.0.0.0/0",), False),  # The port is published to everyone.
        (None, False, (), False),  # Without isolation, no firewall closes the port.
        # The host cannot install nftables, or cannot use it.
        ("INSTALL_SCRIPT", True, (), False),
        ("TEST_SCRIPT", True, (), False),
    ],
)
def test_only_a_missing_firewall_or_an_unenforceable_restriction_is_refused(
    restriction, failing_script, is_isolated, published, is_enforced
):
    host = build_host(failing_script)
    logins = (Login.parse("web1"), Login.parse("web2"))
    project = Project(name="shop", hosts=logins, published_networks=published, **restriction)
    hosts = SimpleNamespace(project=project, configured=[host], is_isolated=is_isolated)
    is_refused = failing_script or (restriction and not is_enforced)
    with pytest.raises(ConflictError) if is_refused else nullcontext():
        protection.prepare_hosts(hosts, [host])


@pytest.mark.parametrize("notices", [None, [IsolationNotice("no nftables", "open ports", "")]])
def test_an_isolated_project_is_refused_on_a_host_whose_nft_does_not_work(notices):
    host = build_host("TEST_SCRIPT")
    if notices:
        host.services["shop"] = ServiceRow(service="shop", state="ready", isolation=notices)
    hosts = SimpleNamespace(project=Project(name="shop"), configured=[host], is_isolated=True)
    with raises_error(ErrorCode.NO_FIREWALL):
        protection.prepare_hosts(hosts, [])
    hosts.is_isolated = False
    protection.prepare_hosts(hosts, [])


def test_without_isolation_only_loopback_is_accepted():
    project = Project(name="shop", requires_password=True)
    protection.require_loopback(project, {"host": "127.0.0.1"})
    for config in ({}, {"host": "::"}):
        with pytest.raises(ConflictError):
            protection.require_loopback(project, config)


def test_a_host_without_apt_uses_dnf_and_reports_its_failure(tmp_path):
    (tmp_path / "dnf").write_text('#!/bin/sh\necho "$@"; exit 3\n')
    (tmp_path / "dnf").chmod(0o755)
    script = nftables.INSTALL_SCRIPT.replace("$PATH:/usr/sbin:/sbin", str(tmp_path))
    assert str(tmp_path) in script, "the script must not find this machine's package manager"
    result = subprocess.run(["sh", "-c", script], capture_output=True, text=True, check=False)
    assert (result.returncode, result.stdout.split()[-2:]) == (3, ["install", "nftables"])
