"""The reverse proxy and the tunnel of a fleet, which come from the host bundle."""

import json

import pytest

from stead.bundle.parts import PROXY, TUNNEL
from tests.support.lab.laptop import Exit
from tests.support.lab.small_fleet import create_repository

pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.timeout(1200)]

NEWER = "20990101000000"
# An upgrade of Stead leaves a newer release of each program beside the running one.
INSTALL_NEWER = f"""
for old in /hab/pkgs/stead/{PROXY}/*/* /hab/pkgs/stead/{TUNNEL}/*/*; do
  cp -a "$old" "${{old%/*}}/{NEWER}"
  grep -rIl "${{old##*/}}" "${{old%/*}}/{NEWER}" | xargs sed -i "s/${{old##*/}}/{NEWER}/g"
done
"""


def list_releases(lab, host):
    rows = json.loads(lab.run(host, "stead svc status --json").stdout)
    return {row["service"]: row["release"].rpartition("/")[2] for row in rows}


def test_running_programs_switch_to_a_newer_release_and_return_after_a_stop(lab, ann):
    hosts = lab.boot(2)
    create_repository(ann, *hosts)
    ann.commit("fleet.toml", new=f'[service.{PROXY}]\nident = "stead/{PROXY}"\nroles = ["web"]\n')
    ann.run("apply")
    for host in hosts:
        assert lab.run(host, INSTALL_NEWER).returncode == 0
    assert ann.json("apply", "--dry-run", code=Exit.PROBLEM_FOUND)["steps"]
    ann.run("apply")
    for host in hosts:
        releases = list_releases(lab, host)
        assert releases[PROXY] == releases[TUNNEL] == NEWER
    assert not ann.json("apply", "--dry-run", code=None)["steps"]
    assert all(group["healthy"] == 2 for group in ann.json("fleet", "status")["groups"])

    ann.run("down", "--yes")
    ann.run("apply")
    assert not ann.json("apply", "--dry-run", code=None)["steps"]
