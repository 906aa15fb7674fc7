"""Isolation on the kernel of Debian 12, whose WireGuard talks to wireguard-go on another host."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.e2e.projects.test_isolation import CONNECT, DATABASE, SEARCH, run_as
from tests.e2e.projects.test_up import DOMAIN, QUICK, pages
from tests.isolation import capture, entered
from tests.machines.guest import DEADLINE_S, LAB_TAP, Guest, find_obstacle
from tests.machines.image import Platform, build_image
from tests.stead.project.lab import Lab
from tests.stead.project.laptop import Laptop, naming
from tests.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.timeout(2800)]
# This sends 1,000 marked lines to the application, and one to the public address as a control.
SEND_MARKERS = r"""
exec 3<>/dev/tcp/$1/8000
for number in {1..1000}; do echo "MARKER-$number" >&3; done
printf '\r\n' >&3
tail -n 1 <&3
echo CONTROL >/dev/udp/$2/9
"""


@pytest.fixture
def guest(hosts: Lab, ann: Laptop, tmp_path: Path) -> Iterator[Guest]:
    if reason := find_obstacle("x86_64"):
        pytest.skip(reason)
    machine = Guest(build_image(Platform(12, "x86_64")), "x86_64", tmp_path / "guest")
    try:
        yield machine
    finally:
        machine.cut_power()
        print(machine.read_console())  # pytest shows this if the test has failed.


def test_a_guest_isolates_its_services_and_uses_its_kernel_for_the_tunnel(
    ann: Laptop, hosts: Lab, guest: Guest
) -> None:
    first, outsider = hosts.boot(2)
    second = guest.join(hosts)
    with entered(hosts.network):
        guest.boot()
    hosts.point(DOMAIN, first, second)
    ann.create("greeter", QUICK + DATABASE)
    ann.stead("up", *naming([first, second]), f"--domain={DOMAIN}")
    ann.stead("set", "API_TOKEN", given="secret-of-greeter\n")
    ann.commit("stead.toml", "", f'[environments.staging]\nhosts = ["{second}"]\ndatabase = ""\n')
    ann.commit("stead.toml", "", 'publish = ["198.51.100.1"]\n')
    ann.stead("up", "--env=staging")
    tunnel = ann.run("run", "printenv", "DATABASE_URL").stdout.split("@")[1].split(":")[0]
    ports = {
        f"{tunnel}:5432": "greeter",
        f"{tunnel}:8000": "greeter",
        "127.0.0.1:8000": "greeter",
        "127.0.0.1:8001": "greeter-staging",
    }
    public = {f"{hosts.address(second)}:{port}" for port in (22, 80, 443, 9638)}
    closed = {f"{hosts.address(second)}:{port}" for port in (8000, 8001, 9631)}

    def check() -> None:
        assert pages(hosts, [first, second]) == {"one fine"}
        assert "DEVTYPE=wireguard" in hosts.run(second, "cat /sys/class/net/stead0/uevent").stdout
        for client, secrets in (("greeter", {"secret-of-greeter"}), ("greeter-staging", set())):
            allowed = {target for target, user in ports.items() if user == client}
            assert set(run_as(hosts, second, client, CONNECT, *ports)) == allowed
            assert set(run_as(hosts, second, client, SEARCH)) == {client, *secrets}
        scan = hosts.run(outsider, f"bash -s {' '.join(public | closed)}", CONNECT)
        assert set(scan.stdout.split()) == public

    check()
    with entered(hosts.network), capture(LAB_TAP) as frames:
        response = run_as(hosts, second, "greeter", SEND_MARKERS, tunnel, hosts.address(first))
    assert response == ["one", "fine"]
    assert b"CONTROL" in b"".join(frames)
    assert b"MARKER" not in b"".join(frames)

    hosts.run(second, "nft flush ruleset")
    until("the table is back", lambda: "stead_" in hosts.run(second, "nft list tables").stdout)
    with entered(hosts.network):
        guest.reboot()
    for service in ("greeter", "greeter-staging", "web-server"):
        assert hosts.run(second, f"stead svc status {service} --wait {DEADLINE_S}").returncode == 0
    check()
