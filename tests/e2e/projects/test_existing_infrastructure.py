"""End-to-end tests of `stead up` with existing infrastructure.

The cases are an older Stead, unrelated services, and a depot (package server).

`lab` provides the test hosts, and `ann` is the laptop of the developer who deploys to them. The
sample application responds with its version and the variable MOOD, such as "one fine".
"""

from __future__ import annotations

import io
import json
import tarfile
from pathlib import Path

import pytest

from hart.root import Root
from tests.support import forked, release_builds
from tests.support.lab.deployments import DOMAIN, FAST_ROLLOUT, fetch_pages
from tests.support.lab.lab import ROUTER, Lab
from tests.support.lab.laptop import Exit, Laptop, format_host_options
from tests.support.lab.old_release import OldLaptop
from tests.support.lab.status import read_services
from tests.support.released.releases import PREVIOUS
from tests.support.supervisor.real_supervisor import install_package

pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.timeout(1400)]
MANUAL_INSTALL_SCRIPT = """
tar -xzf - -C / && /hab/bin/stead pkg binlink stead/stead
useradd --system --user-group hab
stead sup unit > /etc/systemd/system/stead.service
systemctl daemon-reload
systemctl enable --now stead
stead sup status --wait 60
"""


@pytest.fixture
def earlier_release() -> Path:
    return release_builds.build_released(PREVIOUS)


@pytest.mark.cold
def test_stead_and_reverse_proxy_are_upgraded_without_downtime(
    ann: Laptop, lab: Lab, release: Path, earlier_release: Path
) -> None:
    hosts = lab.boot(2)
    lab.point_dns(DOMAIN, *hosts)
    old = OldLaptop(lab, earlier_release, ann.home).create("greeter", FAST_ROLLOUT)
    old.run("up", *format_host_options(hosts), f"--domain={DOMAIN}")
    old.commit()
    ann.folder = old.folder
    earlier_number = (earlier_release / "RELEASE").read_text().strip()
    assert f"upgrade Stead and the reverse proxy from release {earlier_number}" in ann.stead(
        "up", code=Exit.CONFLICT
    )
    with lab.send_requests(hosts[0], DOMAIN) as responses:
        output = ann.stead("up", "--yes")
    assert output.count("upgrading the supervisor") == 2
    assert set(responses) == {"one fine"}
    number = (release / "RELEASE").read_text().strip()
    for host in hosts:
        statuses = read_services(lab, host)
        assert statuses["web-server"]["release"].endswith(f"/{number}")
        running = lab.run(host, "readlink /proc/[0-9]*/exe").stdout
        for name in ("web-server", "private-network"):
            assert f"/{number}/bin/{name}" in running
    ann.stead("backup")
    ann.env["STEAD_RELEASE"] = str(earlier_release)
    assert "installing Stead" not in ann.stead("up"), "hosts must not be downgraded"


def test_manually_installed_supervisor_keeps_its_service(
    ann: Laptop, lab: Lab, release: Path, tmp_path: Path
) -> None:
    hosts, root, tar_buffer = lab.boot(2), Root(tmp_path / "hab"), io.BytesIO()
    lab.point_dns(DOMAIN, *hosts)
    files = {
        "hooks/run": "#!/bin/sh\nexec sleep infinity\n",
        "service.toml": "",
        "config/service.json": "",
        "default.toml": "",
    }
    install_package(
        root, "t/other/1/20260101000000", files=files, metafiles={"BUILD_ROOT": "/hab\n"}
    )
    with tarfile.open(fileobj=tar_buffer, mode="w") as archive:
        archive.add(root.pkgs / "t", "hab/pkgs/t")
    lab.run_checked(hosts[1], MANUAL_INSTALL_SCRIPT, next(release.glob("*.tar.gz")).read_bytes())
    lab.run_checked(
        hosts[1], "tar -xf - -C /; stead svc load t/other --wait 60", tar_buffer.getvalue()
    )

    args = ("up", *format_host_options(hosts), f"--domain={DOMAIN}")
    assert "plan:" in ann.create("greeter", FAST_ROLLOUT).stead(*args, code=Exit.CONFLICT)
    assert "restart other to join the ring" in ann.stead(*args, "--yes")
    assert fetch_pages(lab, hosts) == {"one fine"}
    assert read_services(lab, hosts[1])["other"]["ready"]
    ann.stead("host", "remove", hosts[1], "--yes")
    statuses = read_services(lab, hosts[1])
    # The removed host keeps its unrelated service, and no longer runs the project.
    assert (statuses["other"]["ready"], "greeter" in statuses) == (True, False)


def test_hosts_install_packages_from_configured_depot(
    ann: Laptop, lab: Lab, tmp_path: Path
) -> None:
    data, url = f"--data={tmp_path / 'depot'}", f"http://{ROUTER}:9632"
    ann.env["STEAD_TOKEN"] = json.loads(
        forked.stead("depot", "token", "create", data, "--account=ann", "--json").stdout
    )["token"]
    lab.serve([forked.STEAD, "depot", "serve", data, f"--listen={ROUTER}:9632"], url)
    ann.create("greeter", f'{FAST_ROLLOUT}depot = "{url}"\n').enter_lab_network()
    ann.stead("origin", "create", "greeter", f"--url={url}")
    first, second = lab.boot(2)
    lab.point_dns(DOMAIN, first)
    assert "from the depot" in ann.stead("up", f"--host={first}", f"--domain={DOMAIN}")
    ann.commit("server.pl", '"one"', '"two"')
    ann.stead("up")
    # Bob gets the existing release from the depot, without building it.
    bob = ann.clone("bob").enter_lab_network()
    bob.env["STEAD_TOKEN"] = ann.env["STEAD_TOKEN"]
    assert "building" not in bob.stead("host", "add", second)
    bob.commit("server.pl", '"two"', '"three"')
    bob.stead("up")
    assert fetch_pages(lab, [first, second]) == {"three fine"}
    bob.stead("rollback")
    assert fetch_pages(lab, [first, second]) == {"two fine"}
    assert lab.run(first, "ls /hab/projects/.packages").stdout == "", (
        "only the depot should store the packages"
    )
