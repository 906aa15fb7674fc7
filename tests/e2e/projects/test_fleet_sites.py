"""A short fleet file gets HTTPS, closed ports and its databases. `-s` shows the measurements."""

import json
import re
import tomllib

import pytest

from tests.support.lab.lab import ACCESS_KEYS, BACKUP_KEY
from tests.support.lab.laptop import Exit
from tests.support.lab.port_scan import list_responding_ports
from tests.support.lab.two_sites import (
    NOTES,
    NUMBERS,
    SHOP,
    create_repository,
    declare_host,
    writing,
)
from tests.support.network_isolation import capture, entered
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.timeout(2400)]
PUBLIC_PORTS = {22, 80, 443, 9638}


def assert_serves(lab, *hosts):
    for host in hosts:
        assert lab.get(host, NOTES) == "notes"
        assert lab.get(host, SHOP, f"/add/order-{next(NUMBERS)}") == "stored"
        assert list_responding_ports(lab, host) == PUBLIC_PORTS


def read_pid(lab, host):
    return json.loads(lab.run(host, "stead svc status shop --json").stdout)[0]["pid"]


def find_leader(ann):
    groups = {row["group"]: row for row in ann.json("fleet", "status")["groups"]}
    return groups["postgresql.default"]["leader"]


def test_two_sites_with_their_databases_need_one_command_and_survive_changes(lab, ann):
    first, second, third = hosts = lab.boot(3)
    ann.uses_cached_servers = False
    create_repository(ann, hosts)
    text = (ann.folder / "fleet.toml").read_text()
    assert len(text.splitlines()) <= 40
    assert "[secret" not in text
    assert "[config" not in text
    ann.run("apply", "--yes")
    ann.commit()
    assert_serves(lab, *hosts)
    ann.run("status")
    ann.run("apply", "--dry-run")
    assert "permission denied" in lab.get(first, NOTES, "/open/shop")

    with entered(lab.network), capture("web2") as frames:
        for host in hosts:
            assert lab.get(host, SHOP, f"/add/confidential-{next(NUMBERS)}") == "stored"
        until("the worker confirms", lambda: lab.get(first, SHOP, "/confirmed").count("conf") == 3)
    assert len(frames) > 50
    for plain_text in (b"confidential", b"INSERT", b"SCRAM", b"AUTH"):
        assert not any(plain_text in frame for frame in frames), plain_text

    leader, pid = find_leader(ann), read_pid(lab, third)
    successor = next(name for name in ("web1", "web2") if name != leader)
    with writing(lab, third) as (stored, failures):
        until("orders are stored", lambda: len(stored) > 5)
        ann.run("lease", "promote", "postgresql.default", successor)
        until("the leader has changed", lambda: find_leader(ann) == successor, interval_s=1)
        stored_count = len(stored)
        until("orders are stored again", lambda: len(stored) > stored_count + 50)
    outage_s = max(failures, default=0) - min(failures, default=0)
    print(f"{len(failures) // 2} writes failed within {outage_s:.1f} s of the change of leader")
    assert read_pid(lab, third) == pid
    assert set(stored) <= set(lab.get(first, SHOP).split())

    added, replacement = lab.boot(2)
    with writing(lab, first) as (stored, failures):
        ann.commit("fleet.toml", "[hosts]\n", f"[hosts]\n{declare_host(added, 'web')}")
        ann.run("apply", "--yes")
    assert_serves(lab, added)
    lab.power_off(added)
    ann.commit("fleet.toml", added, replacement)
    with writing(lab, first) as (_, later_failures):
        ann.run("apply", "--yes")
    assert_serves(lab, first, second, third, replacement)
    assert not failures + later_failures

    # Each protection that is no longer in force fails the status, and an apply restores it.
    for damage in (
        "mv $(command -v nft) /root; stead sup upgrade; /root/nft flush ruleset",
        "stead svc stop private-network",
    ):
        lab.run(replacement, damage)
        until("the status fails", lambda: ann.run("status", code=None).returncode, interval_s=1)
        ann.run("status", code=Exit.PROBLEM_FOUND)
        ann.run("apply", "--yes")
        ann.run("status")
    assert_serves(lab, replacement)


def test_a_project_becomes_a_fleet_and_gets_two_standbys(lab, ann):
    first, *standbys = lab.boot(3)
    ann.uses_cached_servers = False
    ann.create("two_sites/shop", name="shop")
    lab.point_dns(SHOP, first)
    ann.run("up", f"--host={first}", f"--domain={SHOP}", "--yes")
    read_state = "cat /hab/svc/web-server/data/certificates/*/fullchain.pem; pgrep -ox postgres"
    before = lab.run(first, read_state).stdout

    ann.run("fleet", "init")
    written = tomllib.loads((ann.folder / "fleet.toml").read_text())
    # The binds imply the servers' passwords, as they did in the project.
    assert {bind.partition(":")[0] for bind in written["service"]["shop"]["binds"]} == {
        "postgresql",
        "redis",
    }
    ann.commit()
    ann.env |= BACKUP_KEY
    ann.run("apply", code=Exit.CONFLICT)
    with writing(lab, first) as (stored, failures):
        ann.run("apply", "--yes")
    assert not failures
    assert "--rotate" not in ann.all_output
    assert lab.run(first, read_state).stdout == before
    ann.commit()
    ann.run("apply", "--dry-run")
    ann.run("status", "--env", "fleet.toml")
    for command in (["up"], ["set", "MOOD=good"], ["rollback"], ["down"]):
        assert "fleet.toml" in ann.stead(*command, code=Exit.CONFLICT)
    loaded = {
        row["service"] for row in json.loads(lab.run(first, "stead svc status --json").stdout)
    }
    assert loaded.isdisjoint(("shop-backup", "shop-archiver"))
    assert {row["service"] for row in ann.json("backup")["services"]} >= {"shop-postgresql"}

    # These are the edits of docs/guides/project-to-fleet.md.
    location = lab.create_bucket("backups")
    ann.commit("fleet.toml", "/var/backups/stead", location)
    ann.commit("fleet.toml", 'backup-copy-role = "web"\n', "")
    ann.env |= ACCESS_KEYS
    ann.run("apply", "--yes")
    table = "[service.shop-postgresql]\n"
    ann.commit("fleet.toml", table, f'{table}topology = "leader"\n')
    text = re.sub(r"(?m)^(listen|clients) = .*\n", "", (ann.folder / "fleet.toml").read_text())
    table = '[config."shop-postgresql.default"]\n'
    (ann.folder / "fleet.toml").write_text(text.replace(table, f'{table}listen = "*"\n'))
    with writing(lab, first) as (later, _):
        ann.run("apply", "--yes")
        lines = "".join(declare_host(host, "db") for host in standbys)
        ann.commit("fleet.toml", "[hosts]\n", f"[hosts]\n{lines}")
        ann.run("apply", "--yes")
        ann.run("lease", "promote", "shop-postgresql.default", "web2")
        stored_count = len(later)
        until("orders are stored on the new leader", lambda: len(later) > stored_count + 50)
    assert {*stored, *later} <= set(lab.get(first, SHOP).split())
    ann.run("status", "--env", "fleet.toml")
