"""The commands that operate a deployed project work with its own declaration."""

from __future__ import annotations

import os
import signal
from copy import copy

import pytest

from tests.support.lab.deployments import DOMAIN, deploy_greeter
from tests.support.lab.lab import Lab
from tests.support.lab.laptop import Exit, Laptop
from tests.support.lab.status import await_first_problem
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.timeout(900)]
STAGING = "--env=staging"


def test_a_project_is_operated_from_its_directory(ann: Laptop, lab: Lab) -> None:
    """Each step continues with the deployment that the previous step has left."""
    first, second = deploy_greeter(ann, 2)
    check_status_and_host_commands(ann, lab, second)
    check_maintenance(ann, lab, first)
    messages = check_notify(ann, lab)
    check_staging(ann, lab, second, messages)


def test_a_deployer_is_removed_and_the_first_host_is_lost(ann: Laptop, lab: Lab) -> None:
    first, _ = deploy_greeter(ann, 2)
    check_deployers(ann)
    check_unreachable_first_host(ann, lab, first)


def check_status_and_host_commands(ann: Laptop, lab: Lab, host: str) -> None:
    visitor = copy(ann)
    visitor.env = dict(ann.env)
    visitor.enter_lab_network().stead("status")
    status = visitor.json("status")
    assert (status["health"], status["problems"]) == ("healthy", [])
    assert status["visits"]
    assert " by ann, " in status["deployed"]
    assert status["addresses"][0].startswith(f"https://{DOMAIN}, certificate expires ")
    assert [row["well"] for row in status["services"] if row["service"] == "greeter"] == [True] * 2

    assert ann.run("logs").stdout.count(" listens") == 2
    assert ann.run("logs", f"--host={host}").stdout.count(" listens") == 1
    ann.stead("logs", "--web-server")
    ann.stead("logs", "--host=web9.test", code=Exit.NOT_FOUND)
    hostname = lab.run(host, "uname -n").stdout
    assert ann.run("run", f"--host={host}", "uname", "-n").stdout == hostname
    ann.stead("run", "sh", "-c", "exit 7", code=7)
    assert ann.json("--on", hostname.strip(), "why", "greeter")
    assert ann.json("--on", hostname.strip(), "svc", "status")
    assert ann.json("events")
    ann.stead("rollout", "history", "greeter.default")
    with visitor.start("open", "--no-browser") as process:
        try:
            assert any(line.startswith("http://") for line in process.stdout)
        finally:
            os.killpg(process.pid, signal.SIGINT)
    assert lab.run(host, "stead sup token list --json").stdout.strip() == "[]"


def check_maintenance(ann: Laptop, lab: Lab, host: str) -> None:
    ann.stead("password", code=Exit.CONFLICT)
    ann.stead("maintenance", "on", "--message=Back soon")
    assert "Back soon" in lab.get(host, DOMAIN)
    assert "maintenance" in ann.json("status")
    ann.stead("maintenance", "off")
    assert lab.get(host, DOMAIN) == "one fine"


def check_notify(ann: Laptop, lab: Lab) -> list[dict]:
    webhook, messages = lab.start_webhook()
    ann.stead("notify", stdin=webhook)
    assert [message["type"] for message in messages] == ["test"]
    ann.stead("notify", "--off", code=Exit.CONFLICT)
    ann.stead("notify", "--off", "--yes")
    assert ann.json("status")["notifications"].startswith("no webhook")
    ann.stead("notify", stdin=webhook)
    assert ann.json("status")["notifications"] == "sent to a webhook"
    return messages


def check_staging(ann: Laptop, lab: Lab, host: str, messages: list[dict]) -> None:
    domain = f"staging.{DOMAIN}"
    lab.point_dns(domain, host)
    table = f'[environments.staging]\nhosts = ["{host}"]\ndomains = ["{domain}"]\npassword = true\n'
    ann.commit("stead.toml", "", table)
    assert "stead up --env staging" in ann.stead("status", STAGING, code=Exit.NOT_FOUND)
    ann.stead("up", STAGING)
    assert ann.json("password", STAGING)["password"]
    assert "password" in lab.get(host, domain)
    assert ann.json("status", STAGING)["problems"] == []

    # The status and the alert suggest commands that reach staging.
    script = "for i in $(seq 40); do kill -9 $(cat /hab/svc/greeter-staging/PID); sleep 0.5; done"
    lab.run(host, script)
    await_first_problem(ann, STAGING)
    command = ann.json("status", STAGING, code=Exit.PROBLEM_FOUND)["checks"][0]["command"]
    assert command.endswith(" --env staging")
    ann.stead(*command.split()[1:])
    ann.stead("status")

    def list_advice() -> list[str]:
        return [item["data"]["next"] for item in messages if "next" in item["data"]]

    until("an alert is sent", list_advice, within_s=120)
    assert "--env staging" in list_advice()[0]


def check_deployers(ann: Laptop) -> None:
    bob = ann.clone("bob")
    bob.commit("server.pl", '"one"', '"two"')
    bob.stead("up")
    assert [row["person"] for row in bob.json("deployer", "list")] == ["ann", "bob"]
    bob.stead("deployer", "remove", "eve", code=Exit.NOT_FOUND)
    bob.stead("deployer", "remove", "bob", code=Exit.CONFLICT)  # His release runs.
    bob.commit(
        "stead.toml", "healthy-for", 'check-home-page = false\ntraffic-check = "off"\nhealthy-for'
    )
    bob.stead("deployer", "remove", "ann", code=Exit.CONFLICT)  # It would apply those lines.
    bob.git("revert", "--no-edit", "HEAD")
    assert bob.json("deployer", "remove", "ann")["removed"]
    assert [row["person"] for row in bob.json("deployer", "list")] == ["bob"]


def check_unreachable_first_host(ann: Laptop, lab: Lab, host: str) -> None:
    lab.power_off(host)
    assert "is unreachable" in await_first_problem(ann)
    assert ann.run("run", "echo", "here").stdout == "here\n"
    assert " listens" in ann.run("logs").stdout
