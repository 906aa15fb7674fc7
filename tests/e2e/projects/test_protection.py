"""End-to-end test that a site's password cannot be bypassed through the application's own port.

`lab` provides the test hosts, and `ann` is the laptop of the developer who deploys to them.
"""

import subprocess

import pytest

from steadlib.errors import ErrorCode
from tests.support.errors import assert_error
from tests.support.lab.deployments import DOMAIN, FAST_ROLLOUT
from tests.support.lab.lab import Lab
from tests.support.lab.laptop import Exit, Laptop
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.timeout(1400)]


def test_password_protection_requires_firewall_and_reports_open_port(ann: Laptop, lab: Lab) -> None:
    """Stead closes the port with nftables.

    It refuses to deploy if nftables cannot be installed, and reports the open port if the rules
    disappear later.
    """
    (host,) = lab.boot(1)
    lab.point_dns(DOMAIN, host)
    lab.run_nft(host, "add table inet foreign")
    ann.create("greeter", FAST_ROLLOUT)
    ann.commit("server.pl", "LocalAddr => $ARGV[0], ", "")  # Many applications ignore the address.

    def is_port_open() -> bool:
        request = ["curl", "-sm3", "--noproxy", "*", f"http://{lab.address(host)}:8000/"]
        return subprocess.run([*lab.nsenter, *request], check=False).returncode == 0

    # The package mirror lacks nftables at first.
    lab.run_checked(host, "mv /srv/mirror/nftables.deb /srv")
    options = (f"--host={host}", f"--domain={DOMAIN}")
    assert_error(ann.run("up", *options, "--json", code=Exit.CONFLICT), ErrorCode.NO_FIREWALL)
    ann.commit("stead.toml", "healthy-for", "password = true\nhealthy-for")
    ann.stead("up", *options, code=Exit.CONFLICT)
    assert not is_port_open()

    lab.run_checked(host, "mv /srv/nftables.deb /srv/mirror")
    assert "nftables" in ann.stead("up", *options)
    assert not is_port_open()
    # The nftables unit must stay off, because it would flush the rules of other programs.
    unit = lab.run(host, "systemctl is-enabled nftables; systemctl is-active nftables")
    assert unit.stdout.split() == ["disabled", "inactive"]
    assert "foreign" in lab.run_nft(host, "list tables")

    # When nftables is removed, the status reports the open port and a deployment closes it.
    lab.run_checked(host, "dpkg --purge nftables")
    lab.run_nft(host, "flush ruleset")
    assert is_port_open()
    assert "8000" in ann.stead("status", code=Exit.PROBLEM_FOUND)
    ann.stead("up")
    until("the port is closed again", lambda: not is_port_open())
    ann.stead("status")
