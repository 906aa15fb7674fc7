"""End-to-end tests of planned interruptions, such as `stead down` and `stead host add`.

A command must report the jobs and services that it interrupts, and the history must record its
user.

`lab` provides the test hosts, and `ann` is the laptop of the developer who deploys to them.
"""

import json

import pytest

from tests.support.lab.databases import create_stateful_project
from tests.support.lab.deployments import DOMAIN, FAST_ROLLOUT
from tests.support.lab.lab import Lab
from tests.support.lab.laptop import Exit, Laptop
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.timeout(1400)]
# The job runs until the test creates the file `done`.
JOB = """
[process.invoices]
cron = "0 3 1 1 *"
run = "until rm {{pkg.svc_var_path}}/done 2>/dev/null; do sleep 0.2; done"
"""


def read_service_status(lab: Lab, host: str, service: str) -> dict:
    return json.loads(lab.run(host, f"stead svc status {service} --json").stdout)[0]


def test_down_waits_for_running_job_or_reports_its_interruption(ann: Laptop, lab: Lab) -> None:
    (host,) = lab.boot(1)
    ann.create("greeter", FAST_ROLLOUT).commit("habitat/plan.toml", "", JOB)
    ann.stead("up", f"--host={host}")

    def list_runs() -> list[tuple[str, bool]]:
        """Return the outcome of each run, and whether the run was interrupted."""
        (job,) = read_service_status(lab, host, "greeter")["processes"]
        return [(run["outcome"], run["interrupted"]) for run in job["runs"]]

    def start_job() -> None:
        lab.run_checked(host, "systemd-run stead svc run-once greeter --process invoices")
        until("the job runs", lambda: ("begun", False) in list_runs(), interval_s=1)

    start_job()
    with ann.start("down", "--yes") as command:
        mentions = (line for line in command.stdout if "invoices" in line)
        # The job appears in the list of planned changes and in the waiting message.
        print(next(mentions), next(mentions))
        lab.run_checked(host, "touch /hab/svc/greeter/var/done")
        command.communicate()
    assert command.returncode == 0
    ann.stead("up")
    start_job()

    # With --wait=0, the job is interrupted, and the status reports it until it is run again.
    assert "invoices" in ann.stead("down", "--yes", "--wait=0")
    ann.stead("up")
    assert list_runs() == [("ok", False), ("stopped", True)]
    (check,) = (
        item
        for item in ann.json("status", code=Exit.PROBLEM_FOUND)["checks"]
        if item["result"] == "failed"
    )
    lab.run_checked(host, "touch /hab/svc/greeter/var/done")
    ann.stead(*check["command"].split()[1:])
    ann.stead("status")

    # The history also records who made a failed deployment.
    ann.commit("server.pl", "$| = 1;", "die;")
    ann.stead("up", code=Exit.SERVICE_FAILED)
    assert [row["by"] for row in ann.json("releases")[0]["failed_after"]] == ["ann"]


def test_host_add_records_its_user_and_restarts_database_once(ann: Laptop, lab: Lab) -> None:
    first, second = lab.boot(2)
    create_stateful_project(ann, "redis", has_files=False)
    ann.stead("up", f"--host={first}")
    ann.commit()
    bob = ann.clone("bob")
    restarts = read_service_status(lab, first, "greeter-redis")["restarts"]
    output = ann.stead("host", "add", second)
    # The database restarts at most once, and only if the plan says so.
    is_planned = "restart greeter-redis" in output
    assert read_service_status(lab, first, "greeter-redis")["restarts"] == restarts + is_planned
    history = [(row["command"], row["by"]) for row in ann.json("releases")]
    assert history == [("host add", "ann"), ("up", "ann")]
    # Bob's checkout does not list the new host, and must not remove it.
    bob.commit()
    bob.stead("up", "--yes", code=Exit.CONFLICT)
    assert lab.get(second, DOMAIN, secure=False) == "fine"
