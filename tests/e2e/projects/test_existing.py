"""Projects on hosts that are not fresh, or not simple: an earlier Stead, other services, a depot, a
password for sudo.
"""

from __future__ import annotations

import io
import json
import tarfile
from pathlib import Path

import pytest

from hart.root import Root
from tests.support import forked, release_builds
from tests.support.lab.deployments import DOMAIN, QUICK, deployed, pages
from tests.support.lab.lab import ROUTER, Lab
from tests.support.lab.laptop import Laptop, naming
from tests.support.lab.status import services
from tests.support.supervisor.real_supervisor import lay_package

pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.timeout(1400)]
AS_THE_MANUAL = """
tar -xzf - -C / && /hab/bin/stead pkg binlink stead/stead
useradd --system --user-group hab
stead sup unit > /etc/systemd/system/stead.service
systemctl daemon-reload
systemctl enable --now stead
stead sup status --wait 60
"""


@pytest.fixture
def earlier_release() -> Path:
    return release_builds.build_backdated("2026-01-01T00:00:00Z")


def test_stead_and_the_web_server_are_upgraded_while_the_application_serves(
    ann: Laptop, hosts: Lab, release: Path, earlier_release: Path
) -> None:
    ann.env["STEAD_RELEASE"] = str(earlier_release)
    both = deployed(ann, 2)
    pids = [services(hosts, host)["greeter"]["pid"] for host in both]
    ann.env["STEAD_RELEASE"] = str(release)
    assert "upgrade Stead and the reverse proxy from release 20260101000000" in ann.stead(
        "up", code=6
    )
    with hosts.requests(both[0], DOMAIN) as answers:
        said = ann.stead("up", "--yes")
    assert said.count("upgrading the supervisor") == 2
    assert set(answers) == {"one fine"}
    number = (release / "RELEASE").read_text().strip()
    for host, pid in zip(both, pids, strict=True):
        found = services(hosts, host)
        assert found["greeter"]["pid"] == pid
        assert found["web-server"]["release"].endswith(f"/{number}")
    ann.stead("backup")
    ann.env["STEAD_RELEASE"] = str(earlier_release)
    assert "installing Stead" not in ann.stead("up"), "no host gets an older one"


def test_a_supervisor_that_was_installed_by_hand_keeps_its_service(
    ann: Laptop, hosts: Lab, release: Path, tmp_path: Path
) -> None:
    both, root, packed = hosts.boot(2), Root(tmp_path / "hab"), io.BytesIO()
    hosts.point(DOMAIN, *both)
    files = {
        "hooks/run": "#!/bin/sh\nexec sleep infinity\n",
        "service.toml": "",
        "config/service.json": "",
        "default.toml": "",
    }
    lay_package(root, "t/other/1/20260101000000", files=files, metafiles={"BUILD_ROOT": "/hab\n"})
    with tarfile.open(fileobj=packed, mode="w") as archive:
        archive.add(root.pkgs / "t", "hab/pkgs/t")
    hosts.feed(both[1], AS_THE_MANUAL, next(release.glob("*.tar.gz")).read_bytes())
    hosts.feed(both[1], "tar -xf - -C /; stead svc load t/other --wait 60", packed.getvalue())

    words = ("up", *naming(both), f"--domain={DOMAIN}")
    assert "plan:" in ann.create("greeter", QUICK).stead(*words, code=6)
    assert "restart other to join the ring" in ann.stead(*words, "--yes")
    assert pages(hosts, both) == {"one fine"}
    assert services(hosts, both[1])["other"]["ready"]
    ann.stead("host", "remove", both[1], "--yes")
    found = services(hosts, both[1])
    assert (found["other"]["ready"], "greeter" in found) == (True, False)


def test_hosts_install_from_the_depot_of_the_file(ann: Laptop, hosts: Lab, tmp_path: Path) -> None:
    data, url = f"--data={tmp_path / 'depot'}", f"http://{ROUTER}:9632"
    ann.env["STEAD_TOKEN"] = json.loads(
        forked.stead("depot", "token", "create", data, "--account=ann", "--json").stdout
    )["token"]
    hosts.serve([forked.STEAD, "depot", "serve", data, f"--listen={ROUTER}:9632"], url)
    ann.create("greeter", f'{QUICK}depot = "{url}"\n').reach_the_lab()
    ann.stead("origin", "create", "greeter", f"--url={url}")
    first, second = hosts.boot(2)
    hosts.point(DOMAIN, first)
    assert "from the depot" in ann.stead("up", f"--host={first}", f"--domain={DOMAIN}")
    ann.commit("server.pl", '"one"', '"two"')
    ann.stead("up")
    bob = ann.clone("bob").reach_the_lab()
    bob.env["STEAD_TOKEN"] = ann.env["STEAD_TOKEN"]
    assert "building" not in bob.stead("host", "add", second)
    bob.commit("server.pl", '"two"', '"three"')
    bob.stead("up")
    assert pages(hosts, [first, second]) == {"three fine"}
    bob.stead("rollback")
    assert pages(hosts, [first, second]) == {"two fine"}
    assert hosts.run(first, "ls /hab/projects/.packages").stdout == "", "the depot keeps the files"


def test_sudo_may_ask_for_a_password(ann: Laptop, hosts: Lab) -> None:
    (host,), password = hosts.boot(1), "open sesame"
    hosts.point(DOMAIN, host)
    hosts.run(
        host,
        f"echo 'deploy:{password}' | chpasswd; echo 'deploy ALL=(ALL) ALL' > /etc/sudoers.d/deploy",
    )
    words = ("up", f"--host={host}", f"--domain={DOMAIN}")
    assert "needs a password for sudo" in ann.create("greeter", QUICK).stead(*words, code=8)
    assert "sudo rejected the password" in ann.on_terminal(*words, password="wrong", code=8)
    said = ann.on_terminal(*words, password=password)
    assert hosts.get(host, DOMAIN) == "one fine"
    said += ann.on_terminal("set", "MOOD=glad", password=password)
    said += ann.on_terminal("run", "sh", "-c", 'echo "it is $MOOD"', password=password)
    assert ("it is glad" in said, password in said) == (True, False)
