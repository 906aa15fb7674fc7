"""Projects from different repositories share real hosts, each with its own declaration."""

from __future__ import annotations

import pytest

from tests.support.lab.deployments import (
    DOMAIN,
    FAST_ROLLOUT,
    deploy_greeter,
    fetch_pages,
    read_until,
)
from tests.support.lab.lab import Lab
from tests.support.lab.laptop import Exit, Laptop, format_host_options

pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.timeout(900)]
OTHER_DOMAIN = f"blog.{DOMAIN}"


CRASH = '"two"; die "no such table"'
FLEET = """
[fleet]
name = "stead"
origin = "api"
certificates = "none"
[hosts]
"{host}" = ["web"]
[service.api]
plan = "."
roles = ["web"]
domains = ["api.{domain}"]
update.min_healthy_time = "1s"
"""


def create_repository(ann: Laptop, person: str, name: str, settings: str) -> Laptop:
    return ann.clone(person).create("greeter", settings, name=name)


def count_starts(lab: Lab, hosts: list[str], service: str) -> list[int]:
    logs = (lab.run(host, f"cat /hab/svc/{service}/logs/*.log").stdout for host in hosts)
    return [text.count(" listens") for text in logs]


def test_two_repositories_deploy_at_once_and_one_release_is_bad(ann: Laptop, lab: Lab) -> None:
    hosts = deploy_greeter(ann, 2)
    lab.point_dns(OTHER_DOMAIN, *hosts)
    bob = create_repository(ann, "bob", "blog", FAST_ROLLOUT)
    refusal = bob.stead("up", *format_host_options(hosts), f"--domain={DOMAIN}", code=Exit.CONFLICT)
    assert "the project greeter" in refusal
    bob.stead("up", *format_host_options(hosts[::-1]), f"--domain={OTHER_DOMAIN}")
    assert fetch_pages(lab, hosts) == fetch_pages(lab, hosts, OTHER_DOMAIN) == {"one fine"}
    assert count_starts(lab, hosts, "greeter") == [1, 1]

    # The bad release waits for the end of a freeze, and its command waits for that release.
    lab.run_checked(hosts[0], "stead rollout freeze blog.default")
    bob.commit("server.pl", '"one"', CRASH)
    bad_deployment = bob.start("up")
    read_until(bad_deployment, "published revision")
    ann.commit("server.pl", '"one"', '"two"')
    ann.stead("up")
    assert fetch_pages(lab, hosts) == {"two fine"}
    bad_deployment.communicate()
    assert bad_deployment.returncode != 0

    lab.run_checked(hosts[0], "stead rollout unfreeze blog.default")
    bob.commit("server.pl", '"two"', '"three"')
    ann.commit("server.pl", '"two"', '"three"')
    bad_deployment = bob.start("up")
    ann.stead("up")
    output, _ = bad_deployment.communicate()
    assert (bad_deployment.returncode, "no such table" in output) == (Exit.SERVICE_FAILED, True)
    assert fetch_pages(lab, hosts) == {"three fine"}
    assert fetch_pages(lab, hosts, OTHER_DOMAIN) == {"one fine"}
    assert count_starts(lab, hosts, "greeter") == [3, 3]
    assert count_starts(lab, hosts, "blog") == [1, 1]


def test_a_fleet_neither_stops_nor_erases_the_host_of_a_project(ann: Laptop, lab: Lab) -> None:
    (shared,) = deploy_greeter(ann, 1)
    (other,) = lab.boot(1)
    lab.point_dns(f"api.{DOMAIN}", shared, other)
    bob = create_repository(ann, "bob", "api", "")
    (bob.folder / "stead.toml").unlink()
    text = FLEET.format(host=shared, domain=DOMAIN).replace(
        "[service", f'"{other}" = ["web"]\n[service'
    )
    (bob.folder / "fleet.toml").write_text(text)
    bob.commit()
    bob.stead("apply", "--yes")

    for command in (["down"], ["down", "--purge"], ["host", "remove", shared, "--purge"]):
        assert "the project greeter" in bob.stead(*command, "--yes", code=Exit.CONFLICT)
    bob.stead("host", "remove", shared, "--yes")

    assert "api" not in lab.run(shared, "stead svc status").stdout.split()
    assert lab.get(shared, DOMAIN) == "one fine"
    assert count_starts(lab, [shared], "greeter") == [1]
    ann.commit("server.pl", '"one"', '"two"')
    ann.stead("up")
    assert lab.get(shared, DOMAIN) == "two fine"
