"""Planned work names what it interrupts, and the history names who did it."""

import json

import pytest

from tests.support.lab.databases import create
from tests.support.lab.deployments import DOMAIN, QUICK
from tests.support.lab.lab import Lab
from tests.support.lab.laptop import Laptop
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.timeout(1400)]
JOB = """
[process.invoices]
cron = "0 3 1 1 *"
run = "until rm {{pkg.svc_var_path}}/done 2>/dev/null; do sleep 0.2; done"
"""


def read_row(lab: Lab, host: str, service: str) -> dict:
    return json.loads(lab.run(host, f"stead svc status {service} --json").stdout)[0]


def test_a_stop_waits_for_a_job_or_reports_it(ann: Laptop, hosts: Lab) -> None:
    (host,) = hosts.boot(1)
    ann.create("greeter", QUICK).commit("habitat/plan.toml", "", JOB)
    ann.stead("up", f"--host={host}")

    def list_runs() -> list[tuple[str, bool]]:
        (job,) = read_row(hosts, host, "greeter")["processes"]
        return [(run["outcome"], run["interrupted"]) for run in job["runs"]]

    def start_job() -> None:
        hosts.feed(host, "systemd-run stead svc run-once greeter --process invoices", b"")
        until("the job runs", lambda: ("begun", False) in list_runs())

    start_job()
    with ann.start("down", "--yes") as command:
        mentions = (line for line in command.stdout if "invoices" in line)
        print(next(mentions), next(mentions))  # The plan names the job, and so does the wait.
        hosts.feed(host, "touch /hab/svc/greeter/var/done", b"")
        command.communicate()
    assert command.returncode == 0
    ann.stead("up")
    start_job()
    assert "invoices" in ann.stead("down", "--yes", "--wait=0")
    ann.stead("up")
    assert list_runs() == [("ok", False), ("stopped", True)]
    (check,) = (
        item for item in ann.json("status", code=12)["checks"] if item["result"] == "failed"
    )
    hosts.feed(host, "touch /hab/svc/greeter/var/done", b"")
    ann.stead(*check["command"].split()[1:])
    ann.stead("status")

    ann.commit("server.pl", "$| = 1;", "die;")
    ann.stead("up", code=11)
    assert [row["by"] for row in ann.json("releases")[0]["failed_after"]] == ["ann"]


def test_a_second_host_has_an_author_and_restarts_the_database_once(
    ann: Laptop, hosts: Lab
) -> None:
    first, second = hosts.boot(2)
    create(ann, "redis", has_files=False)
    ann.stead("up", f"--host={first}")
    ann.commit()
    bob = ann.clone("bob")
    restarts = read_row(hosts, first, "greeter-redis")["restarts"]
    output = ann.stead("host", "add", second)
    assert any(line.startswith("  ") and "greeter-redis" in line for line in output.splitlines())
    assert read_row(hosts, first, "greeter-redis")["restarts"] == restarts + 1
    history = [(row["command"], row["by"]) for row in ann.json("releases")]
    assert history == [("host add", "ann"), ("up", "ann")]
    bob.commit()
    bob.stead("up", "--yes", code=6)
    assert hosts.get(second, DOMAIN, secure=False) == "fine"
