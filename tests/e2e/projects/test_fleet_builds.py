"""One command takes a commit to running hosts: builds, clones, reverts, depots and environments."""

import re
import shlex
import subprocess

import pytest

from tests.support.lab.laptop import Exit
from tests.support.lab.small_fleet import create_repository, format_hosts

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1200)]


def read_process(lab, host):
    """Return the ID and the user of the service's process."""
    return lab.run(host, "ps -C sleep -o pid=,user=,args= | grep 9999").stdout.split()[:2]


def read_release(lab, host):
    return re.search(r"shop/web/1.0.0/\d+", lab.run(host, "stead svc status web").stdout)[0]


def list_actions(laptop, *options):
    """Return the actions in the plan of a dry run that finds changes."""
    plan = laptop.json("apply", "--dry-run", *options, code=Exit.PROBLEM_FOUND)
    return {step["act"] for step in plan["steps"]}


def follow_hint(laptop, output):
    (hint,) = re.findall(r"next: .*?\bstead ([^,;\n]+)", output)
    laptop.run(*shlex.split(hint))


def test_the_commit_determines_the_release_and_the_depot_needs_no_attention(lab, ann):
    first, second, third, fourth = lab.boot(4)
    create_repository(ann, first, second)
    # An isolated service would not run as the user of its package.
    ann.commit("fleet.toml", "[service.web]\n", "[service.web]\nisolate = false\n")
    assert "build" in list_actions(ann)
    assert not (ann.home / "data").exists()
    ann.run("apply")
    release, process = read_release(lab, first), read_process(lab, first)
    assert process[1] == "webber"

    bob = ann.clone("bob").enter_lab_network()
    bob.run("apply")
    assert read_process(lab, first) == process
    assert not list(bob.home.rglob("*.hart"))

    bob.commit("web/src/word", "first", "second")
    bob.run("apply")
    newer = read_release(lab, second)
    assert newer != release
    assert "second" in bob.stead("logs", "web")
    bob.git("revert", "--no-edit", "HEAD")
    assert "build" not in list_actions(bob)
    bob.run("apply")
    assert read_release(lab, second) == release
    assert len(bob.json("releases")) == 3
    bob.run("rollback", "--yes")
    assert read_release(lab, second) == newer
    assert "restart" in list_actions(bob)
    bob.run("apply", "--yes")
    bob.run("status")
    assert bob.run("run", "--plain", "web", "--", "id", "-un").stdout.split() == ["webber"]

    # The depot's host is lost, and the only other copy of the release is on the second host.
    assert lab.run(first, "pgrep -f 'depot serve'").returncode == 0
    lab.power_off(first)
    process = read_process(lab, second)
    bob.commit("fleet.toml", first, third)
    bob.run("apply", "--yes")
    bob.commit("fleet.toml", "[hosts]\n", f"[hosts]\n{format_hosts(fourth)}")
    bob.run("apply")
    assert read_release(lab, third) == read_release(lab, fourth) == release
    assert read_process(lab, second) == process

    carol = bob.clone("carol").enter_lab_network()
    bob.run("host", "remove", fourth, "--purge", "--yes")
    carol.run("apply", code=Exit.CONFLICT)  # Her file still lists that host.
    assert lab.run(fourth, "test -e /hab").returncode == 1
    assert bob.run("down", "--purge", code=None).returncode
    assert read_process(lab, second) == process
    bob.run("down", "--purge", "--yes")
    for host in (second, third, fourth):
        assert lab.run(host, "ls -d /hab /usr/local/bin/stead /var/lib/stead*").stdout == ""
        assert lab.run(host, "pgrep -af '[s]tead|[s]leep 9999'").stdout == ""


def test_staging_never_touches_production_until_it_is_promoted(lab, ann):
    production, staging = lab.boot(2)
    create_repository(ann, production)
    ann.commit("fleet.toml", new=f"[environments.staging.hosts]\n{format_hosts(staging)}")
    ann.run("apply")
    process = read_process(lab, production)

    ann.commit("web/src/word", "first", "second")
    follow_hint(ann, ann.stead("status", "--env", "staging", code=Exit.NOT_FOUND))
    ann.run("down", "--env", "staging", "--yes")
    follow_hint(ann, ann.stead("status", "--env", "staging", code=Exit.UNAVAILABLE))
    ann.run("down", "--env", "staging", "--yes")
    follow_hint(ann, ann.stead("apply", "--from", "staging", code=Exit.UNAVAILABLE))
    ann.run("status", "--env", "staging")
    ann.run("--env", "staging", "rollout", "freeze", "web.default")
    ann.commit("web/plan.toml", "exec sleep 9999", "exit 1")
    ann.run("apply", "--env", "staging", "--wait", "0")
    ann.run("apply", "--from", "staging", code=Exit.CONFLICT)
    ann.run("--env", "staging", "rollout", "unfreeze", "web.default")
    ann.run("apply", "--env", "staging", code=Exit.SERVICE_FAILED)
    ann.run("apply", "--from", "staging", code=Exit.CONFLICT)
    assert read_process(lab, production) == process

    ann.git("revert", "--no-edit", "HEAD")
    ann.run("apply", "--env", "staging")
    assert "build" not in list_actions(ann, "--from", "staging")
    ann.run("apply", "--from", "staging")
    assert read_release(lab, production) == read_release(lab, staging)

    ann.commit("fleet.toml", new="[environments.local.hosts]\nlocalhost = []\n")
    try:
        ann.run("apply", "--env", "local", "--from", "staging")
        (revision,) = ann.json("releases", "--env", "local")
    finally:
        ann.run("down", "--env", "local", "--purge", "--yes")
    assert revision["releases"]["web"] == read_release(lab, staging)


def test_a_host_that_leaves_the_file_passes_its_secret_to_its_replacement(lab, ann):
    old, new = lab.boot(2)
    create_repository(ann, old)
    ann.commit("fleet.toml", "[hosts]\n", f'[hosts]\n"{new}" = []\n')
    secret = '[secret.color]\nkeys = ["web.default:color"]\ngenerate = true\n'
    ann.commit("fleet.toml", 'color = "red"\n', secret)
    ann.run("apply")
    read_hook = "cat /hab/svc/web/hooks/run"
    hook = lab.run(old, read_hook).stdout
    assert "echo" in hook
    ann.commit("fleet.toml", f'"{new}" = []\n', format_hosts(new))
    ann.run("host", "remove", old, "--purge", "--yes")
    assert lab.run(new, read_hook).stdout == hook


def test_a_locked_fleet_builds_only_for_its_operators(lab, ann, tmp_path):
    (host,) = lab.boot(1)
    create_repository(ann, host)
    ann.run("apply")
    release = read_release(lab, host)
    ann.env["STEAD_OPERATOR_KEY"] = key = str(tmp_path / "operator")
    subprocess.run(["ssh-keygen", "-qt", "ed25519", "-N", "", "-C", "ann", "-f", key], check=True)
    ann.run("ring", "lock", f"{key}.pub")

    bob = ann.clone("bob")
    bob.commit("web/src/word", "first", "second")
    bob.run("apply", "--yes", code=Exit.DENIED)
    assert read_release(lab, host) == release
    bob.env["STEAD_OPERATOR_KEY"] = key
    bob.run("apply")
    assert read_release(lab, host) != release
