"""A restore uses the right data and release after outages, moves and earlier restores."""

from __future__ import annotations

import time
from pathlib import Path

import pytest

from tests.support.lab.databases import DATA, await_settled, create, read, write
from tests.support.lab.deployments import DOMAIN, cut, read_until
from tests.support.lab.lab import Lab
from tests.support.lab.laptop import Laptop, naming
from tests.support.lab.notes import read_note, write_note
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.timeout(1400)]


def test_moving_back_to_a_repaired_host_brings_the_current_data(
    ann: Laptop, hosts: Lab, tmp_path: Path
) -> None:
    first, second = hosts.boot(2)
    create(ann, "postgresql")
    ann.stead("up", f"--host={first}")
    write(hosts, first, "before")
    ann.stead("backup", f"--copy-to={tmp_path / 'copy'}")
    for mood in ("sad", "outdated"):  # The old ring's configuration gets the higher version.
        ann.stead("set", f"MOOD={mood}")
    hosts.lose(first)
    ann.stead("restore", f"--host={second}", f"--from={tmp_path / 'copy'}", "--yes")
    write(hosts, second, "after")
    hosts.switch_on(first)
    until("the old host serves", lambda: read(hosts, first) == "before outdated ['before']")
    assert len(ann.json("status", code=12)["problems"]) == 1

    ann.stead("down", "--yes")
    ann.stead("backup")
    result = ann.json("restore", f"--host={first}", "--yes")
    assert result["resumed"] is False
    assert read(hosts, first) == "after fine ['after']"
    assert hosts.run(second, "systemctl is-active stead").stdout == "inactive\n"
    ann.stead("backup")
    generations = [row["generation"] for row in ann.json("backup", "--list")]
    assert generations[0] == 0 < generations[-1]
    assert ann.json("status")["problems"] == []


def test_a_stopped_old_host_does_not_restore_its_own_backups_by_default(
    ann: Laptop, hosts: Lab, tmp_path: Path
) -> None:
    first, second = hosts.boot(2)
    create(ann)
    ann.stead("up", f"--host={first}")
    write_note(hosts, first, "before")
    ann.stead("backup", f"--copy-to={tmp_path / 'copy'}")
    ann.commit()
    bob = ann.clone("bob")  # This clone never hears of the second host.
    hosts.lose(first)
    backup = ann.json("restore", f"--host={second}", f"--from={tmp_path / 'copy'}", "--yes")
    hosts.switch_on(first)
    hosts.run(first, "stead sup status --wait 90")
    current_file = (ann.folder / "stead.toml").read_text()
    ann.git("checkout", "stead.toml")
    ann.stead("up", "--yes", code=6)
    (ann.folder / "stead.toml").write_text(current_file)
    ann.stead("up", "--yes")
    bob.stead("up", "--yes", code=6)
    hosts.lose(second)
    ann.stead("restore", f"--host={first}", "--yes", code=6)
    ann.stead("restore", backup["backup"], f"--host={first}", "--yes")
    assert hosts.get(first, DOMAIN, secure=False) == "before fine"
    hosts.switch_on(second)
    hosts.run(second, "stead sup status --wait 90")
    ann.stead("up", "--yes")
    assert "greeter" not in hosts.run(second, "stead svc status").stdout


def test_an_outdated_clone_does_not_revive_an_abandoned_host(ann: Laptop, hosts: Lab) -> None:
    first, second, storage = hosts.boot(3)
    create(ann)
    ann.commit(
        "stead.toml", "domains =", f'backup-to = "{storage}:/home/deploy/backups"\ndomains ='
    )
    ann.stead("up", f"--host={first}")
    ann.stead("backup")
    ann.commit()
    bob = ann.clone("bob")
    hosts.lose(first)
    ann.stead("restore", f"--host={second}", "--yes")
    ann.stead("backup")
    hosts.switch_on(first)
    hosts.run(first, "stead sup status --wait 90")

    bob.stead("restore", "--yes", code=6)
    bob.stead("backup", code=11)
    bob.stead("up", "--yes", code=6)
    ann.stead("up", "--yes")
    ann.stead("backup")
    assert ann.json("status")["problems"] == []


def test_the_newer_release_never_migrates_the_restored_data(ann: Laptop, hosts: Lab) -> None:
    (host,) = hosts.boot(1)
    create(ann)
    ann.stead("up", f"--host={host}")
    ann.commit()
    write_note(hosts, host, "intact")
    ann.stead("backup")
    (ann.folder / "habitat/hooks").mkdir()
    (ann.folder / "habitat/hooks/release").write_text(
        f"#!/bin/sh\necho -n migrated > {DATA}/note\n"
    )
    ann.commit()
    ann.stead("up")
    assert read_note(hosts, host) == "migrated"
    ann.git("checkout", "HEAD~")

    process = ann.start("restore", "--force", "--yes")
    read_until(process, "the desired release")
    cut(process)
    await_settled(hosts, [host])
    time.sleep(10)  # A member that follows its group would have switched by now.
    assert read_note(hosts, host) == "intact"
    assert ann.json("restore", "--force", "--yes")["resumed"] is True
    assert ann.json("status")["problems"] == []
    ann.stead("rollback", code=6)
    ann.stead("set", "MOOD=glad")
    assert hosts.get(host, DOMAIN, secure=False) == "intact glad"


def test_an_unfinished_restore_does_not_stand_in_for_one_of_a_newer_backup(
    ann: Laptop, hosts: Lab, tmp_path: Path
) -> None:
    (host,) = hosts.boot(1)
    create(ann)
    ann.stead("up", f"--host={host}")
    write_note(hosts, host, "first")
    ann.stead("backup", f"--copy-to={tmp_path / 'copy'}")
    # The restore fails after the commit, and leaves the backup location unchanged.
    ann.commit("stead.toml", "domains =", 'backup-to = "/proc/backups"\ndomains =')
    with ann.start("restore", f"--from={tmp_path / 'copy'}", "--yes") as process:
        assert "the data is restored" in process.communicate()[0]
    assert process.returncode != 0
    ann.commit("stead.toml", 'backup-to = "/proc/backups"\n', "")
    write_note(hosts, host, "paid")
    ann.stead("backup")
    write_note(hosts, host, "deleted")

    ann.stead("restore", "--yes", code=6)
    ann.stead("up")
    assert read_note(hosts, host) == "deleted"
    assert ann.json("restore", "--yes")["resumed"] is False
    assert read_note(hosts, host) == "paid"


def test_a_rolled_back_restore_leaves_the_surviving_host_serving(
    ann: Laptop, hosts: Lab, tmp_path: Path
) -> None:
    first, second = hosts.boot(2)
    create(ann, "redis", has_files=False)
    ann.stead("up", *naming([first, second]))
    ann.stead("backup", f"--copy-to={tmp_path / 'copy'}")
    deployed = ann.json("status")["deployed"].partition(",")[0]
    hosts.lose(first)
    ann.commit("server.pl", "$| = 1;", "exit 1; $| = 1;")
    restore = ("restore", f"--host={second}", f"--from={tmp_path / 'copy'}", "--yes")
    ann.stead(*restore, code=11)

    until("the second host serves", lambda: hosts.get(second, DOMAIN, secure=False) == "fine")
    assert "departed" not in hosts.run(second, "stead ring members").stdout
    status = ann.json("status", code=12)
    assert status["deployed"].startswith(deployed)
    assert "restore" in status

    ann.commit("server.pl", "exit 1; ", "")
    ann.stead(*restore)
    ann.stead("set", "MOOD=glad")
    assert hosts.get(second, DOMAIN, secure=False) == "glad"
    assert "restore" not in ann.json("status", code=12)
