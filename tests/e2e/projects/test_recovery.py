"""End-to-end tests that a restore picks the right data after outages and earlier restores.

An abandoned host is one that a restore replaced while it was offline, so its data is outdated. A
string such as "after fine ['after']" holds the data file, the variable MOOD and the last database
row.

`lab` provides the test hosts, and `ann` is the laptop of the developer who deploys to them.
"""

from __future__ import annotations

import time
from pathlib import Path

import pytest

from tests.support.lab.databases import (
    BEFORE_COMMIT,
    UPLOADS_DIR,
    await_test_data,
    create_stateful_project,
    interrupt_restore,
    read_test_data,
    write_test_data,
)
from tests.support.lab.deployments import DOMAIN
from tests.support.lab.lab import BACKUP_KEY, Lab
from tests.support.lab.laptop import Exit, Laptop, format_host_options
from tests.support.lab.notes import read_note, write_note
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.timeout(1400)]
# `stead restore` prints this once the hosts have replaced their data, even without a new revision.
AFTER_SWITCH = "to undo this restore"


def test_moving_back_to_a_repaired_host_brings_the_current_data(
    ann: Laptop, lab: Lab, tmp_path: Path
) -> None:
    first, second = lab.boot(2)
    create_stateful_project(ann, "postgresql")
    ann.stead("up", f"--host={first}")
    write_test_data(lab, first, "before")
    ann.stead("backup", f"--copy-to={tmp_path / 'copy'}")
    for mood in ("sad", "outdated"):  # The old ring's configuration gets the higher version.
        ann.stead("set", f"MOOD={mood}")
    lab.power_off(first)
    options = (f"--host={second}", f"--from={tmp_path / 'copy'}")
    # An attempt that is killed before its commit is rolled back, and can be repeated.
    interrupt_restore(ann, second, BEFORE_COMMIT, *options)
    assert ann.json("restore", "--yes", *options)["resumed"] is False
    write_test_data(lab, second, "after")
    lab.power_on(first)
    await_test_data(lab, first, "before outdated ['before']")
    # The abandoned host is reported. Moving back to it must replace its outdated data.
    assert len(ann.json("status", code=Exit.PROBLEM_FOUND)["problems"]) == 1

    ann.stead("down", "--yes")
    ann.stead("backup")
    result = ann.json("restore", f"--host={first}", "--yes")
    assert result["resumed"] is False
    assert read_test_data(lab, first) == "after fine ['after']"
    assert lab.run(second, "systemctl is-active stead").stdout == "inactive\n"
    ann.stead("backup")
    # Each restore starts a new generation of the data.
    generations = [row["generation"] for row in ann.json("backup", "--list")]
    assert generations[0] == 0 < generations[-1]
    assert ann.json("status")["problems"] == []


def test_a_stopped_old_host_does_not_restore_its_own_backups_by_default(
    ann: Laptop, lab: Lab, tmp_path: Path
) -> None:
    first, second = lab.boot(2)
    create_stateful_project(ann)
    ann.stead("up", f"--host={first}")
    write_note(lab, first, "before")
    ann.stead("backup", f"--copy-to={tmp_path / 'copy'}")
    ann.commit()
    bob = ann.clone("bob")  # This clone's stead.toml never lists the second host.
    lab.power_off(first)
    backup = ann.json("restore", f"--host={second}", f"--from={tmp_path / 'copy'}", "--yes")
    lab.power_on(first)
    lab.run(first, "stead sup status --wait 90")
    # A project file that still lists the abandoned host is refused.
    current_file = (ann.folder / "stead.toml").read_text()
    ann.git("checkout", "stead.toml")
    ann.stead("up", "--yes", code=Exit.CONFLICT)
    (ann.folder / "stead.toml").write_text(current_file)
    ann.stead("up", "--yes")
    bob.stead("up", "--yes", code=Exit.CONFLICT)
    # The first host has only outdated backups, so a restore needs an explicit ID.
    lab.power_off(second)
    ann.stead("restore", f"--host={first}", "--yes", code=Exit.CONFLICT)
    ann.stead("restore", backup["backup"], f"--host={first}", "--yes")
    assert lab.get(first, DOMAIN, secure=False) == "before fine"
    # Now the second host is the abandoned one, and a deployment stops it.
    lab.power_on(second)
    lab.run(second, "stead sup status --wait 90")
    assert "web2.test is back online with outdated data" in ann.stead("up", "--yes")
    assert "greeter" not in lab.run(second, "stead svc status").stdout


def test_an_outdated_clone_does_not_revive_an_abandoned_host(ann: Laptop, lab: Lab) -> None:
    first, second, storage = lab.boot(3)
    create_stateful_project(ann)
    ann.env |= BACKUP_KEY
    ann.commit(
        "stead.toml", "domains =", f'backup-to = "{storage}:/home/deploy/backups"\ndomains ='
    )
    ann.stead("up", f"--host={first}")
    write_note(lab, first, "before")
    ann.stead("backup")
    ann.commit()
    bob = ann.clone("bob")
    lab.power_off(first)
    ann.stead("restore", f"--host={second}", "--yes")
    ann.stead("backup")
    lab.power_on(first)
    lab.run(first, "stead sup status --wait 90")

    # Bob's stead.toml still lists the first host.
    bob.stead("restore", "--yes", code=Exit.CONFLICT)
    bob.stead("backup", code=Exit.SERVICE_FAILED)
    bob.stead("up", "--yes", code=Exit.CONFLICT)
    ann.stead("up", "--yes")
    ann.stead("backup")
    assert ann.json("status")["problems"] == []


def leave_two_restores_unfinished(ann: Laptop, lab: Lab, host: str, tmp_path: Path) -> None:
    """Check that a restore from another copy does not merely resume the unfinished restore."""
    for name in ("outdated", "right"):
        write_note(lab, host, name)
        ann.stead("backup", f"--copy-to={tmp_path / name}")
    backup_id = ann.json("backup", "--list")[-1]["id"]
    for name in ("outdated", "right"):
        options = [f"--from={tmp_path / name}"]
        if name == "right":  # This backup predates the first restore, so it needs an explicit ID.
            assert backup_id in ann.stead("restore", "--yes", *options, code=Exit.CONFLICT)
            options.append(backup_id)
        interrupt_restore(ann, host, AFTER_SWITCH, *options)
        assert lab.get(host, DOMAIN, secure=False) == f"{name} fine"


def restore_after_newer_backup(ann: Laptop, lab: Lab, host: str) -> None:
    """Check that a restore is refused until `up` has completed the unfinished one."""
    write_note(lab, host, "paid")
    ann.stead("backup")
    write_note(lab, host, "deleted")

    ann.stead("restore", "--yes", code=Exit.CONFLICT)
    ann.stead("up")
    assert read_note(lab, host) == "deleted"
    assert ann.json("restore", "--yes")["resumed"] is False
    assert read_note(lab, host) == "paid"


def resume_restore_of_older_release(ann: Laptop, lab: Lab, host: str) -> None:
    """Check that the newer release never migrates the restored data."""
    write_note(lab, host, "intact")
    ann.stead("backup")
    (ann.folder / "habitat/hooks").mkdir()
    (ann.folder / "habitat/hooks/release").write_text(
        f"#!/bin/sh\necho -n migrated > {UPLOADS_DIR}/note\n"
    )
    ann.commit()
    ann.stead("up")
    assert read_note(lab, host) == "migrated"
    # Restore with the older code, and kill the command before it finishes.
    ann.git("checkout", "HEAD~")
    interrupt_restore(ann, host, AFTER_SWITCH, "--force")
    time.sleep(10)  # An unwanted update to the newer release would have happened by now.
    assert read_note(lab, host) == "intact"
    colleague = ann.clone("bob")  # The ring knows of the restore, so any clone can finish it.
    assert colleague.json("restore", "--force", "--yes")["resumed"] is True
    assert ann.json("status")["problems"] == []
    # A rollback cannot cross the restore.
    ann.stead("rollback", code=Exit.CONFLICT)
    ann.stead("set", "MOOD=glad")
    assert lab.get(host, DOMAIN, secure=False) == "intact glad"


def test_unfinished_restore_is_resumed_only_if_that_loses_no_data(
    ann: Laptop, lab: Lab, tmp_path: Path
) -> None:
    (host,) = lab.boot(1)
    create_stateful_project(ann)
    ann.stead("up", f"--host={host}")
    ann.commit()
    leave_two_restores_unfinished(ann, lab, host, tmp_path)
    restore_after_newer_backup(ann, lab, host)
    resume_restore_of_older_release(ann, lab, host)


def test_a_rolled_back_restore_leaves_the_surviving_host_serving(
    ann: Laptop, lab: Lab, tmp_path: Path
) -> None:
    first, second = lab.boot(2)
    create_stateful_project(ann, "redis", has_files=False)
    ann.stead("up", *format_host_options([first, second]))
    ann.stead("backup", f"--copy-to={tmp_path / 'copy'}")
    deployed = ann.json("status")["deployed"].partition(",")[0]
    ring_keys = lab.run(second, "ls /hab/cache/keys/*.sym.key").stdout
    lab.power_off(first)
    # The application crashes, so the restore is rolled back.
    ann.commit("server.pl", "$| = 1;", "exit 1; $| = 1;")
    restore = ("restore", f"--host={second}", f"--from={tmp_path / 'copy'}", "--yes")
    ann.stead(*restore, code=Exit.SERVICE_FAILED)

    until("the second host serves", lambda: lab.get(second, DOMAIN, secure=False) == "fine")
    # The lost host has left the project all the same, so it is locked out.
    assert lab.run(second, "ls /hab/cache/keys/*.sym.key").stdout != ring_keys
    status = ann.json("status")
    assert status["deployed"].startswith(deployed)
    assert "restore" in status

    # With working code, the restore succeeds.
    ann.commit("server.pl", "exit 1; ", "")
    ann.stead(*restore)
    ann.stead("set", "MOOD=glad")
    assert lab.get(second, DOMAIN, secure=False) == "glad"
    assert "restore" not in ann.json("status")
