"""A site's password protects it on hosts that nobody has prepared."""

import subprocess

import pytest

from tests.support.lab.deployments import DOMAIN, QUICK
from tests.support.lab.lab import Lab
from tests.support.lab.laptop import Laptop
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.timeout(1400)]


def test_a_password_is_enforced_or_refused_or_reported(ann: Laptop, hosts: Lab) -> None:
    (host,) = hosts.boot(1)
    hosts.point(DOMAIN, host)
    hosts.run_nft(host, "add table inet foreign")
    ann.create("greeter", f"{QUICK}password = true\n")
    ann.commit("server.pl", "LocalAddr => $ARGV[0], ", "")  # Many applications ignore the address.

    def is_port_open() -> bool:
        request = ["curl", "-sm3", "--noproxy", "*", f"http://{hosts.address(host)}:8000/"]
        return subprocess.run([*hosts.nsenter, *request], check=False).returncode == 0

    hosts.feed(host, "mv /srv/mirror/nftables.deb /srv", b"")
    ann.stead("up", f"--host={host}", f"--domain={DOMAIN}", code=6)
    assert not is_port_open()

    hosts.feed(host, "mv /srv/nftables.deb /srv/mirror", b"")
    assert "nftables" in ann.stead("up", f"--host={host}", f"--domain={DOMAIN}")
    assert not is_port_open()
    unit = hosts.run(host, "systemctl is-enabled nftables; systemctl is-active nftables")
    assert unit.stdout.split() == ["disabled", "inactive"]
    assert "foreign" in hosts.run_nft(host, "list tables")

    hosts.feed(host, "dpkg --purge nftables", b"")
    hosts.run_nft(host, "flush ruleset")
    assert is_port_open()
    assert "8000" in ann.stead("status", code=12)
    ann.stead("up")
    until("the port is closed again", lambda: not is_port_open())
    ann.stead("status")
