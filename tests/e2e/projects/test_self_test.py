"""Run examples/self-test on test hosts, with real Docker and a base image made of local files."""

import subprocess
import sys
from pathlib import Path

import pytest

from tests.support import forked
from tests.support.aws.fake_programs import write_executable
from tests.support.builder.engines import run_engine
from tests.support.lab.conda_relay import relay_conda_forge
from tests.support.lab.server_builds import build_servers
from tests.support.packages.oci_archive import file, host_programs, make_layer, symlink
from tests.support.paths import PROJECT
from tests.support.self_test import run_self_test

pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.timeout(1800)]
# This `stead` provides a cached PostgreSQL package, shortens rollouts, and runs a test's fault.
WRAPPER = """#!/bin/sh
state=$XDG_STATE_HOME/stead
if [ "$1" = up ] && [ ! -e "$state" ]; then
  mkdir -p -m 700 "$state"
  cp -a {servers} "$state/root"
  echo 'healthy-for = "1s"' >>stead.toml
fi
{fault}
exec {stead} "$@"
"""
INVENTORY = """
find / /run -xdev -path /srv -prune -o \\( -name '*stead*' -o -name '*selftest*' -o -name hab \\) \
  -print | sort
cat /etc/passwd /etc/group
ls /sys/class/net
grep -l '/ha[b]/' /proc/[0-9]*/cmdline
nft list tables
"""


def make_base_layer():
    psql = max(Path("/usr/lib/postgresql").glob("*/bin/psql"))
    modules = [path for path in Path("/usr/lib").glob("*/perl-base/**/*") if path.is_file()]
    return make_layer(
        *host_programs("/usr/bin/sh", "/usr/bin/cat", "/usr/bin/perl", str(psql)),
        *(file(str(path)[1:], path.read_bytes()) for path in modules),
        symlink("usr/bin/psql", str(psql)),
        symlink("bin", "usr/bin"),
    )


@pytest.fixture
def self_test(ann, lab, tmp_path):
    """Yield a function that runs the self-test, and checks that it leaves nothing behind."""
    ann.home.mkdir()
    with run_engine("docker-classic", tmp_path / "engine", ann.home) as docker:
        subprocess.run([docker, "import", "-", "base"], input=make_base_layer(), check=True)
        env = ann.env | {
            "PATH": f"{docker.parent}:{ann.env['PATH']}",
            "STEAD_IMAGE_BUILDER": "docker",
        }

        def take_inventory(hosts):
            images = subprocess.check_output([docker, "images", "--all", "--quiet"])
            return [images, *(lab.run(host, INVENTORY).stdout for host in hosts)]

        def run(hosts, fault="", stead=forked.STEAD, **options):
            servers = build_servers("selftest", ["postgresql"])
            wrapper = WRAPPER.format(servers=servers, fault=fault, stead=stead)
            write_executable(docker.with_name("stead"), wrapper)
            before = take_inventory(hosts)
            outcome = run_self_test(ann.home, env, *hosts, "--base-image=base", **options)
            if outcome.steps["remove"] == "ok":
                assert take_inventory(hosts) == before
            assert not Path(env["XDG_STATE_HOME"]).exists()
            assert "web1.test" not in outcome.report
            return outcome

        yield run


def test_it_passes_on_two_hosts(self_test, lab):
    outcome = self_test(lab.boot(2))
    assert (outcome.code, outcome.problems) == (0, {})
    assert list(outcome.steps)[2:] == ["deploy", "update", "rollback", "restore", "remove"]


# With each fault, `stead` still exits with 0, so only the responses can reveal it.
FAULTS = {
    "deploy": ("""[ "$1" != up ] || sed -i '/marker/d' Dockerfile""", '"marker": ""'),
    "update": ("! grep -qsx 2 version || exit 0", '"version": "1"'),
    "restore": ('[ "$1" != restore ] || exit 0', '"rows": 2'),
}


@pytest.mark.parametrize("step", FAULTS)
def test_a_fault_fails_its_step(self_test, lab, step):
    fault, evidence = FAULTS[step]
    outcome = self_test(lab.boot(1), fault)
    assert (outcome.code, outcome.problems) == (1, {step: "FAILED"})
    assert list(outcome.steps)[-2:] == [step, "remove"]
    assert evidence in outcome.report


def test_ctrl_c_during_the_installation_cleans_up(self_test, lab):
    unit = lab.folder / "web1/changes/etc/systemd/system/stead.service"
    outcome = self_test(lab.boot(1), interrupt_when=unit.exists)
    assert (outcome.code, outcome.problems) == (130, {"deploy": "INTERRUPTED"})


def test_a_host_with_services_is_refused(self_test, lab):
    hosts = lab.boot(2)
    lab.run_checked(hosts[1], "mkdir -p /hab/svc/shop")
    outcome = self_test(hosts)
    assert (outcome.code, outcome.problems) == (1, {"hosts": "FAILED"})


def test_a_service_that_appears_during_the_test_is_kept(self_test, lab):
    (host,) = lab.boot(1)
    fault = f'[ "$1" != up ] || {{ ssh {host} sudo mkdir -p /hab/svc/shop; exit 1; }}'
    assert self_test([host], fault).code == 3
    lab.run_checked(host, "test -d /hab/svc/shop")


def test_it_passes_from_a_simulated_mac(self_test, lab):
    (host,) = lab.boot(1)
    relay_conda_forge(lab, host)
    outcome = self_test([host], stead=f"{sys.executable} -P {PROJECT}/tests/support/macos.py")
    assert (outcome.code, outcome.problems) == (0, {})
