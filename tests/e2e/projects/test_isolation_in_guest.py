"""End-to-end tests of service isolation in a virtual machine (the guest) that runs Debian 12.

The guest uses its kernel's WireGuard, while the other hosts use wireguard-go.

`lab` provides the test hosts, and `ann` is the laptop of the developer who deploys to them. The
sample application responds with its version and the variable MOOD, such as "one fine".
"""

import random
import socket
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from hashlib import sha256
from pathlib import Path

import pytest

from tests.support.lab.deployments import DOMAIN, FAST_ROLLOUT, fetch_pages
from tests.support.lab.image_project import create_project
from tests.support.lab.isolation import (
    DATABASE_SETTING,
    LIST_VISIBLE_SCRIPT,
    PORT_SCAN_SCRIPT,
    deploy_with_old_release,
    run_as,
)
from tests.support.lab.lab import Lab
from tests.support.lab.laptop import Exit, Laptop, format_host_options
from tests.support.lab.old_release import read_data, read_processes
from tests.support.lab.tunnels import (
    list_database_clients,
    list_tunnel_addresses,
    read_database_address,
    run_ip,
)
from tests.support.machines.guest import DEADLINE_S, LAB_TAP, Guest, find_obstacle
from tests.support.machines.image import Platform, build_image
from tests.support.network_isolation import capture, entered
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.cold, pytest.mark.timeout(2800)]
ECHO_PORT = 7000
# This sends 1,000 marked lines to the application, and one to the public address as a control.
SEND_MARKERS = r"""
exec 3<>/dev/tcp/$1/8000
for number in {1..1000}; do echo "MARKER-$number" >&3; done
printf '\r\n' >&3
tail -n 1 <&3
echo CONTROL >/dev/udp/$2/9
"""


@pytest.fixture
def guest(lab: Lab, ann: Laptop, tmp_path: Path) -> Iterator[Guest]:
    if reason := find_obstacle("x86_64"):
        pytest.skip(reason)
    machine = Guest(build_image(Platform(12, "x86_64")), "x86_64", tmp_path / "guest")
    try:
        yield machine
    finally:
        machine.cut_power()
        print(machine.read_console())  # pytest shows this if the test has failed.


def test_guest_isolates_services_and_uses_kernel_wireguard(
    ann: Laptop, lab: Lab, guest: Guest
) -> None:
    first, outsider = lab.boot(2)
    second = guest.join(lab)
    with entered(lab.network):
        guest.boot()
    lab.point_dns(DOMAIN, first, second)
    ann.create("greeter", FAST_ROLLOUT + DATABASE_SETTING)
    ann.stead("up", *format_host_options([first, second]), f"--domain={DOMAIN}")
    ann.stead("set", "API_TOKEN", stdin="secret-of-greeter\n")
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
    # Port 9638 is for cluster gossip, and 9631 is the supervisor's HTTP port.
    public = {f"{lab.address(second)}:{port}" for port in (22, 80, 443, 9638)}
    closed = {f"{lab.address(second)}:{port}" for port in (8000, 8001, 9631)}

    def assert_isolated() -> None:
        assert fetch_pages(lab, [first, second]) == {"one fine"}
        assert "DEVTYPE=wireguard" in lab.run(second, "cat /sys/class/net/stead0/uevent").stdout
        for client, secrets in (("greeter", {"secret-of-greeter"}), ("greeter-staging", set())):
            allowed = {target for target, user in ports.items() if user == client}
            assert set(run_as(lab, second, client, PORT_SCAN_SCRIPT, *ports)) == allowed
            assert set(run_as(lab, second, client, LIST_VISIBLE_SCRIPT)) == {client, *secrets}
        scan = lab.run(outsider, f"bash -s {' '.join(public | closed)}", PORT_SCAN_SCRIPT)
        assert set(scan.stdout.split()) == public

    assert_isolated()
    # Traffic to the application is encrypted, so only the control line is visible on the wire.
    with entered(lab.network), capture(LAB_TAP) as frames:
        response = run_as(lab, second, "greeter", SEND_MARKERS, tunnel, lab.address(first))
    assert response == ["one", "fine"]
    assert b"CONTROL" in b"".join(frames)
    assert b"MARKER" not in b"".join(frames)

    # The isolation survives a flushed firewall and a reboot.
    lab.run(second, "nft flush ruleset")
    until(
        "the firewall rules are restored",
        lambda: "stead_" in lab.run(second, "nft list tables").stdout,
    )
    with entered(lab.network):
        guest.reboot()
    for service in ("greeter", "greeter-staging", "web-server"):
        assert lab.run(second, f"stead svc status {service} --wait {DEADLINE_S}").returncode == 0
    assert_isolated()


def echo(lab: Lab, sender: str, address: str, guest: str, data: bytes) -> bytes:
    """Send data from an address of a test host to the guest, and return what it sends back."""
    with entered(lab.get_namespace(sender)):
        server = socket.create_server((address, ECHO_PORT))
    server.settimeout(DEADLINE_S)
    with server, ThreadPoolExecutor() as pool:
        pool.submit(lab.run, guest, f"bash -c 'cat <>/dev/tcp/{address}/{ECHO_PORT} >&0'")
        connection, _ = server.accept()
        connection.settimeout(DEADLINE_S)
        with connection, connection.makefile("rb") as stream:
            pool.submit(connection.sendall, data)
            return stream.read(len(data))


def test_project_from_old_release_with_database_on_guest_can_be_isolated(
    ann: Laptop, lab: Lab, guest: Guest
) -> None:
    (second,) = lab.boot(1)
    first = guest.join(lab)
    with entered(lab.network):
        guest.boot()
    deploy_with_old_release(ann, [first, second])
    ann.commit("stead.toml", "healthy-for", "isolate = false\ndisposable-data = true\nhealthy-for")
    ann.stead("up", "--yes")
    processes = [read_processes(lab, first), list_database_clients(lab, first)]

    ann.commit("stead.toml", "isolate = false", "isolate = true")
    with lab.send_requests(second, DOMAIN) as responses:
        # While the tunnel's port is blocked, the deployment fails and changes nothing.
        run_ip(lab, second, "rule add ipproto udp dport 9639 blackhole")
        ann.stead("up", "--yes", code=Exit.UNAVAILABLE)
        assert [read_processes(lab, first), list_database_clients(lab, first)] == processes
        run_ip(lab, second, "rule del ipproto udp dport 9639 blackhole")
        ann.stead("up", "--yes")
    assert set(responses) == fetch_pages(lab, [first, second]) == {"one fine"}
    for service in ("greeter", "greeter-postgresql", "web-server"):
        assert run_as(lab, first, service, "id -un") == [f"hab-{service}"]
    # The secret, the uploaded file and the database row are unchanged.
    assert read_data(ann, first) == ["hunter2", "picture", "tea"]

    # The bridge silently drops larger packets, and neither host knows the limit.
    (tunnel,) = list_tunnel_addresses(lab, second)
    assert read_database_address(lab, second).split(".")[:2] == tunnel.split(".")[:2]
    run_ip(lab, second, "link set eth0 gso_max_segs 1")
    subprocess.run([*lab.nsenter, "ip", "link", "set", "web1", "mtu", "1280"], check=True)
    data = random.Random(1).randbytes(100_000_000)
    assert sha256(echo(lab, second, tunnel, first, data)).digest() == sha256(data).digest()


def test_an_image_runs_in_a_guest_that_denies_unprivileged_user_namespaces(
    ann: Laptop, lab: Lab, guest: Guest
) -> None:
    host = guest.join(lab)
    with entered(lab.network):
        guest.boot()
    setting = "kernel.unprivileged_userns_clone = 0\n"
    script = "mkdir -p /etc/sysctl.d; tee /etc/sysctl.d/userns.conf | sysctl -p-"
    assert lab.run(host, script, setting).returncode == 0
    assert lab.run(host, "setpriv --reuid=1 unshare --user true").returncode != 0
    lab.point_dns(DOMAIN, host)
    create_project(ann, 'memory = "200MiB"\n', Volumes={"/data": {}})
    ann.stead("up", "--image=image.tar", f"--host={host}", f"--domain={DOMAIN}")
    assert fetch_pages(lab, [host]) == {"one"}
    script = "echo a >/data/a; echo b >/app/b.db; cat /sys/fs/cgroup/memory.max /proc/mounts"
    # The container has its 200 MiB memory limit, and an overlay as its root file system.
    assert run_as(lab, host, "greeter", script)[:3] == [str(200 << 20), "overlay", "/"]
    with entered(lab.network):
        guest.reboot()
    assert lab.run(host, f"stead svc status greeter --wait {DEADLINE_S}").returncode == 0
    assert run_as(lab, host, "greeter", "cat /data/a /app/b.db") == ["a", "b"]
