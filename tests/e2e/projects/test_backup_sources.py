"""A project with files is backed up and restored by the fleet's engine, with real restic.

`lab` provides the test hosts, and `ann` is the laptop of the developer who deploys to them.
"""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.support.lab.databases import create_stateful_project, query
from tests.support.lab.deployments import DOMAIN, FAST_ROLLOUT
from tests.support.lab.lab import Lab
from tests.support.lab.laptop import Exit, Laptop, format_host_options
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.timeout(900)]


def deploy_with_file(ann: Laptop, host: str) -> None:
    ann.create("greeter", FAST_ROLLOUT)
    ann.commit("habitat/plan.toml", "overlap = true", 'data = ["app/uploads/"]')
    ann.stead("up", f"--host={host}")
    ann.commit()
    write(ann, "first")


def write(laptop: Laptop, word: str) -> None:
    laptop.stead("set", "API_TOKEN", stdin=f"{word}-token\n")
    laptop.stead("run", "sh", "-c", f"echo {word} > uploads/note")


def read(laptop: Laptop, *options: str) -> list[str]:
    return laptop.run(
        "run", *options, "sh", "-c", "cat uploads/note; echo $API_TOKEN"
    ).stdout.split()


def test_a_project_is_restored_on_its_host_and_from_a_copy_on_a_new_one(
    ann: Laptop, lab: Lab, tmp_path: Path
) -> None:
    old_host, new_host = lab.boot(2)
    deploy_with_file(ann, old_host)
    copy = tmp_path / "copy"
    assert ann.json("backup", "--test", f"--copy-to={copy}")["place"] == "/var/backups/stead"
    backup = ann.json("backup", "--list", f"--from={copy}")[-1]
    assert backup["test_passed"]
    write(ann, "second")

    assert ann.json("restore", backup["id"], "--yes")["backup"] == backup["id"]
    assert read(ann) == ["first", "first-token"]

    # A second laptop has only the source code, the copy and the key file.
    bob = ann.clone("bob")
    restore = ("restore", f"--host={new_host}", f"--from={copy}", "--yes")
    lab.power_off(old_host)
    bob.stead(*restore, code=Exit.DENIED)
    key_file = ann.home / "data/stead/backup-keys/greeter"
    assert bob.json(*restore, f"--key={key_file}")["backup"] == backup["id"]
    assert read(bob) == ["first", "first-token"]
    bob.stead("backup")


def test_an_earlier_release_and_another_environment_get_the_data(ann: Laptop, lab: Lab) -> None:
    (host,) = lab.boot(1)
    deploy_with_file(ann, host)
    ann.stead("backup")
    first_release = ann.json("releases")[0]["release"]
    ann.commit("habitat/plan.toml", '"app/uploads/"]', '"app/uploads/"]\n# changed')
    ann.stead("up")
    number = ann.json("releases")[0]["number"]
    write(ann, "second")

    ann.stead("restore", f"--before-release={number}", "--yes")
    assert read(ann) == ["first", "first-token"]
    assert ann.json("releases")[0]["release"] == first_release

    lab.point_dns("staging.test", host)
    ann.stead("up", "--env=staging", f"--host={host}", "--domain=staging.test")
    ann.stead("set", "--env=staging", "API_TOKEN", stdin="own-token\n")
    ann.stead("restore", "--env=staging", "--from-env=production", "--yes")
    assert read(ann, "--env=staging") == ["first", "own-token"]


def test_an_application_without_files_gets_its_variables_back(ann: Laptop, lab: Lab) -> None:
    hosts = lab.boot(2)
    ann.create("greeter", FAST_ROLLOUT)
    ann.stead("up", *format_host_options(hosts))
    ann.stead("set", "MOOD=calm")
    ann.stead("backup")
    backup = ann.json("backup", "--list")[-1]
    ann.stead("set", "MOOD=angry")

    ann.stead("restore", backup["id"], code=Exit.CONFLICT)
    ann.stead("restore", backup["id"], "--yes")

    assert ann.run("run", "printenv", "MOOD").stdout == "calm\n"
    assert ann.json("releases")[0]["command"] == "restore"


def test_the_second_host_has_the_data_after_the_loss_of_the_first(ann: Laptop, lab: Lab) -> None:
    first, second = lab.boot(2)
    create_stateful_project(ann, "postgresql", has_files=False)
    lab.point_dns(DOMAIN, first, second)
    ann.stead("up", *format_host_options([first, second]))
    ann.stead("set", "MOOD=calm")
    streamed = {"data": "postgresql", "copy": second, "saved_until": None, "loss_s": 2}
    until(
        "the log is copied",
        lambda: ann.json("status")["data_at_risk"][:1] == [streamed],
        within_s=180,
        interval_s=5,
    )
    status = ann.json("status")
    assert [loss["copy"] for loss in status["data_at_risk"]] == [second, second]
    assert "copy" not in {item["kind"] for item in status["checks"] if item["result"] != "passed"}
    assert query(lab, first, "SET ROLE app; CREATE TABLE notes AS SELECT 'last' AS text") == ""

    lab.power_off(first)
    lab.point_dns(DOMAIN, second)
    status = ann.json("status", code=Exit.PROBLEM_FOUND)
    assert [loss["copy"] for loss in status["data_at_risk"]] == [second, second]
    ann.stead("restore", f"--host={second}", "--yes")

    assert query(lab, second, "SELECT text FROM notes") == "last"
    assert lab.get(second, DOMAIN, secure=False) == "calm"
    ann.stead("backup", "--test")
