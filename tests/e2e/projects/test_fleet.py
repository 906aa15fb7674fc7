"""Follow the fleet tutorial and the channel guide on empty hosts. `-s` shows the durations."""

import json
import os
import re
import shutil
import subprocess
import sys
import time
import tomllib

import pytest

from hart.toml import dumps
from stead.bundle.parts import TUNNEL
from tests.support.builder.workshop import Workshop
from tests.support.lab.fleet_tutorial import (
    BACKUP,
    CHANGE,
    DOWN,
    EDITED_TABLES,
    HTTPS_ORDER,
    INSPECT,
    ORDER,
    REVERT,
    STAGING,
    START,
    WORKFLOW,
    confirming,
    copy_example,
    follow,
    list_hosts,
    run_sql,
)
from tests.support.lab.lab import ACCESS_KEYS, BACKUP_KEY
from tests.support.lab.laptop import Exit
from tests.support.lab.old_release import OldLaptop
from tests.support.lab.tunnels import list_tunnel_addresses
from tests.support.paths import PROJECT
from tests.support.plans.packages import build_plan
from tests.support.plans.three_tier import build_variant
from tests.support.release_builds import build_released
from tests.support.released.releases import PREVIOUS
from tests.support.tutorials import parse_shell_blocks
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.timeout(2400)]

APPLY = "stead apply\n"
CHANNEL_GUIDE = (PROJECT / "docs/guides/fleet-channels.md").read_text()
BUILD, UPLOAD, CI = (commands for commands, _ in parse_shell_blocks(CHANNEL_GUIDE))
# The backup job of plans/postgresql, which fleets of version 0.4.0 use.
BACKUP_TABLES = """
[config."postgresql.default".backup]
repository = "s3:https://s3.amazonaws.com/acme/shop"
env.AWS_ACCESS_KEY_ID = "AKIAEXAMPLE"

[secret.backup_password]
keys = ["postgresql.default:backup.password"]

[secret.backup_s3_key]
keys = ["postgresql.default:backup.env.AWS_SECRET_ACCESS_KEY"]
"""
BACKUP_JOB = "stead --on app1.example.org svc run-once postgresql --process backup -- now"
RESTORE_LINE = 'restore = "latest"\n'


def add_results(laptop, archives):
    (laptop.folder / "results").mkdir()
    for archive in archives:
        shutil.copy(archive, laptop.folder / "results")


def assert_has_first_order(laptop, host, origin="acme"):
    assert run_sql(laptop.lab, host, "SELECT number FROM orders", origin) == ["1"]
    follow(laptop, ORDER, laptop.lab.address(host))


def prepare_channels(ann, tmp_path):
    """Follow the channel guide for all three services, with cached packages and their key."""
    copy_example(ann)
    shutil.copytree(Workshop(tmp_path).keys.path, ann.home / ".stead/cache/keys")
    follow(ann, BUILD)
    api = build_variant("api", "examples/three-tier/api", {})
    add_results(ann, [*build_plan("postgresql"), *build_plan("nginx"), *api])
    (ann.folder / ".gitignore").write_text("results/\n")
    path = ann.folder / "fleet.toml"
    followed = r'ident = "acme/\1"\nupdate_strategy = "rolling"'
    text = re.sub(r'plan = "[./]*(\w+)"', followed, path.read_text())
    path.write_text(text.replace("[fleet]\n", '[fleet]\norigin_keys = ["acme.pub"]\n'))


def edit_as_in_the_tutorial(ann, hosts):
    """Put the tutorial's tables into the example, with the lab's hosts, bucket and CA."""
    path, lab = ann.folder / "fleet.toml", ann.lab
    file, edited = tomllib.loads(path.read_text()), tomllib.loads(EDITED_TABLES)
    assert "backup-to" in edited["fleet"]
    file["fleet"] = edited["fleet"] | {
        "backup-to": lab.create_bucket("backups"),
        "certificates": str(lab.authority.directory),
        "certificates-trust": str(lab.authority.trust),
    }
    file["hosts"] = dict(zip(hosts, edited["hosts"].values(), strict=True))
    file["service"] |= edited["service"]
    path.write_text(dumps(file))


@pytest.mark.cold
def test_the_tutorial_leads_to_https_and_a_backup_without_a_warning(lab, ann):
    copy_example(ann)
    first, second, _ = hosts = lab.boot(3)
    edit_as_in_the_tutorial(ann, hosts)
    lab.point_dns("shop.example.org", *hosts)
    ann.env |= ACCESS_KEYS | BACKUP_KEY
    options = f"--cacert {lab.folder}/root.pem --connect-to ::{lab.address(first)}:"
    order = HTTPS_ORDER.replace("--fail", f"--fail {options}")

    output = follow(ann, START + order + BACKUP + INSPECT + CHANGE + REVERT + order + DOWN, second)

    warnings = [line for line in output.splitlines() if "warning" in line]
    # Whether the test hosts have cgroup controllers depends on the kernel.
    assert [line for line in warnings if "no cgroup controller" not in line] == []


@pytest.mark.cold
def test_three_empty_hosts_serve_three_tiers_and_survive_changes_of_hosts(lab, ann):
    copy_example(ann)
    first, second, third = hosts = lab.boot(3)
    roles = dict.fromkeys(hosts, ["web", "db"])  # noqa: RUF024
    list_hosts(ann, roles)
    assert not ann.json("apply", "--dry-run", code=Exit.PROBLEM_FOUND)["applied"]
    assert lab.run(first, "test -e /hab").returncode == 1

    began_at = time.monotonic()
    follow(ann, confirming(APPLY) + ORDER, lab.address(first))
    print(f"served after {time.monotonic() - began_at:.0f} s at a load of {os.getloadavg()[0]:.1f}")
    follow(ann, INSPECT, second)
    assert not subprocess.check_output(["git", "status", "--porcelain"], cwd=ann.folder)
    follow(ann, CHANGE + REVERT + WORKFLOW)
    revisions = ann.json("releases")
    assert len(revisions) == 3

    (staging,) = lab.boot(1)
    ann.commit("fleet.toml", "deploy@test.example.org", staging)
    follow(ann, confirming(STAGING) + ORDER, lab.address(staging))

    bob = ann.clone("bob")
    added, replacement = lab.boot(2)
    roles[added] = ["web"]
    list_hosts(bob, roles)
    bob.commit("fleet.toml", "backend:api", "backend:typo")
    bob.run("apply", "fleet.toml", code=Exit.INVALID_INPUT)
    assert lab.run(added, "test -e /hab").returncode == 1
    bob.commit("fleet.toml", "backend:typo", "backend:api")
    follow(bob, APPLY + ORDER, lab.address(added))

    (lost_address,) = list_tunnel_addresses(lab, third)
    lab.power_off(third)
    until("the ring misses the host", lambda: bob.run("status", code=None).returncode, within_s=120)
    assert "web3" in bob.stead("apply", "fleet.toml", code=Exit.UNAVAILABLE)
    roles[replacement] = roles.pop(third)
    list_hosts(bob, roles)
    bob.run("apply", "fleet.toml", "--yes")
    assert_has_first_order(bob, replacement, origin="shop")
    bob.env["PYTHONPATH"] += f":{PROJECT}"
    for line in ("apply fleet.toml --dry-run", "svc logs api", "pkg search api"):
        bob.run(*line.split(), program=[sys.executable, "-m", "tests.support.macos"])
    bob.run("svc", "status")
    addresses = lab.run(first, "cat /hab/svc/api/config/orders.json").stdout
    assert list_tunnel_addresses(lab, replacement).pop() in addresses
    assert lost_address not in addresses
    with bob.start("host", "reboot", first, second, "--yes") as command:
        for _ in range(2):
            until("a host reboots", lambda: lab.complete_reboots() or command.poll(), within_s=300)
        output = command.communicate()[0]
    assert command.returncode == 0, output
    bob.run("fleet", "status", "--check")
    bob.run("ring", "depart", "web3")
    bob.run("down", "--env=staging", "--purge", "--yes")
    follow(bob, DOWN)
    for host in (*roles, staging):
        assert lab.run(host, "test -e /hab").returncode == 1


def test_ci_releases_and_a_backup_restores_the_fleet_on_new_hosts(lab, ann, tmp_path):
    prepare_channels(ann, tmp_path)
    first, second = lab.boot(2)
    list_hosts(ann, {first: ["db", "depot"], second: ["db", "web"]})
    with ann.start("apply", "fleet.toml") as interrupted:
        while lab.run(first, "ls /hab/cache/keys/*.sym.key").returncode:
            assert interrupted.poll() is None
            time.sleep(0.2)
        interrupted.terminate()
        interrupted.communicate()
    assert interrupted.returncode
    follow(ann, confirming(UPLOAD) + ORDER, lab.address(second))

    ci = ann.clone("ci")
    ci.env["SIGNING_KEY"] = next(ann.home.glob(".stead/cache/keys/*.sig.key")).read_text()
    add_results(ci, build_variant("api-next", "examples/three-tier/api", {"1.0.0": "1.1.0"}))
    follow(ci, CI)
    assert "acme/api/1.1.0" in ci.stead("svc", "status", "api")

    tables = re.sub(r'https://[^"]+', lab.create_bucket("backups"), BACKUP_TABLES)
    ann.commit("fleet.toml", new=tables)
    ann.env |= {"STEAD_SECRET_BACKUP_PASSWORD": "first", "STEAD_SECRET_BACKUP_S3_KEY": "second"}
    ann.run("apply")
    is_follower = run_sql(lab, first, "SELECT pg_is_in_recovery()") == ["t"]
    follow(ann, BACKUP_JOB, second if is_follower else first)

    lab.power_off()
    third, fourth = lab.boot(2)
    list_hosts(ann, {first: ["db", "depot"], fourth: ["db", "web"]})
    ann.run("apply", "fleet.toml", code=Exit.UNAVAILABLE)  # This could create a second ring.
    assert lab.run(fourth, "test -e /hab").returncode == 1
    ann.commit("fleet.toml", first, third)
    ann.commit("fleet.toml", "repository =", f"{RESTORE_LINE}repository =")
    ann.run("apply", "--wait=0", code=Exit.CONFLICT)  # A new ring needs confirmation.
    ann.run("apply", "--wait=0", "--yes")
    follow(ann, confirming(UPLOAD))
    assert_has_first_order(ann, fourth)


def test_a_locked_fleet_is_operated_from_a_terminal_and_replaces_its_depot(lab, ann, tmp_path):
    prepare_channels(ann, tmp_path)
    depot, first, added = lab.boot(3)
    list_hosts(ann, {depot: ["depot"], first: ["db", "web"]})
    ann.commit(
        "fleet.toml", '[config."postgresql.default"]', '[config."postgresql.default"]\nport = 8080'
    )
    ann.commit("fleet.toml", "origin_keys =", "alerts = true\norigin_keys =")
    _, upload, _ = UPLOAD.splitlines()
    ann.run_on_terminal("apply", "fleet.toml", code=Exit.UNAVAILABLE)
    follow(ann, upload)
    ann.run("apply", "fleet.toml", code=Exit.INVALID_INPUT)  # nginx has the same port.
    assert [row["service"] for row in ann.json("--on", first, "svc", "status")] == [TUNNEL]
    ann.commit("fleet.toml", "port = 8080", "")
    url, alerts = lab.start_webhook()
    assert url not in ann.run_on_terminal("apply", "fleet.toml", password=url)

    ann.env["STEAD_OPERATOR_KEY"] = key = str(tmp_path / "operator")
    subprocess.run(["ssh-keygen", "-qt", "ed25519", "-N", "", "-C", "ann", "-f", key], check=True)
    ann.run("ring", "lock", f"{key}.pub")
    lab.power_off(depot)
    ann.run("apply", "fleet.toml", code=Exit.UNAVAILABLE)
    list_hosts(ann, {first: ["db", "web"], added: ["depot", "web"]})
    ann.run("apply", "fleet.toml", "--yes", "--wait=0")
    follow(ann, upload)
    ann.run("apply", "fleet.toml", "--yes")
    follow(ann, ORDER, lab.address(added))
    assert len(ann.json("svc", "status")) == 2

    with ann.start("host", "reboot", added, "--yes") as command:
        until("the host reboots", lambda: lab.complete_reboots() or command.poll(), within_s=120)
        output = command.communicate()[0]
    assert command.returncode == 0, output
    ann.run("apply", "fleet.toml", "--rotate", "shop_password", "--yes")
    follow(ann, ORDER, lab.address(added))
    ann.run("apply", "fleet.toml", "--dry-run")
    until("the lost host is reported", lambda: "web1" in str(alerts), within_s=300)


@pytest.mark.cold
def test_applying_a_file_upgrades_a_host_without_restarting_its_service(lab, ann, tmp_path):
    (host,) = lab.boot(1)
    old = OldLaptop(lab, build_released(PREVIOUS), tmp_path / "old").create("greeter")
    old.run("up", f"--host={host}", "--yes")

    def query(command):
        return json.loads(lab.run(host, f"stead {command} --json").stdout)

    build, pid = query("sup status")["build"], query("svc status greeter")[0]["pid"]
    ann.folder.mkdir()
    text = f'fleet.name = "{query("ring status")["ring"]}"\nhosts."{host}" = []'
    text += "\nfleet.isolate = false"
    (ann.folder / "fleet.toml").write_text(text)
    assert ann.json("apply", "fleet.toml", "--dry-run", code=Exit.PROBLEM_FOUND)["steps"]
    ann.run("apply", "fleet.toml", code=Exit.CONFLICT)
    assert query("sup status")["build"] == build
    ann.run_on_terminal("apply", "fleet.toml")
    assert query("sup status")["build"] != build
    assert query("svc status greeter")[0]["pid"] == pid
    ann.run("apply", "fleet.toml", "--dry-run")
