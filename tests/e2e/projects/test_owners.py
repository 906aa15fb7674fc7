"""Projects from different repositories share real hosts, each with its own declaration."""

from __future__ import annotations

import pytest

from stead.cli.project.engine import ENGINE_VARIABLE
from tests.support.lab.deployments import DOMAIN, FAST_ROLLOUT, deploy_greeter, fetch_pages
from tests.support.lab.lab import Lab
from tests.support.lab.laptop import Exit, Laptop, format_host_options

pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.timeout(900)]
OTHER_DOMAIN = f"blog.{DOMAIN}"


def read_pids(lab, hosts, service):
    return [lab.run(host, f"pgrep -f /hab/svc/{service}/ | sort").stdout for host in hosts]


def test_two_repositories_deploy_at_once_and_one_release_is_bad(ann: Laptop, lab: Lab) -> None:
    ann.env[ENGINE_VARIABLE] = "fleet"
    hosts = deploy_greeter(ann, 2)
    lab.point_dns(OTHER_DOMAIN, *hosts)
    bob = ann.clone("bob").create("greeter", FAST_ROLLOUT, name="blog")
    bob.env[ENGINE_VARIABLE] = "fleet"
    refusal = bob.stead("up", *format_host_options(hosts), f"--domain={DOMAIN}", code=Exit.CONFLICT)
    assert "the project greeter" in refusal
    bob.stead("up", *format_host_options(hosts[::-1]), f"--domain={OTHER_DOMAIN}")
    bob.commit()
    print(ann.all_output, bob.all_output)
    assert fetch_pages(lab, hosts) == fetch_pages(lab, hosts, OTHER_DOMAIN) == {"one fine"}
    ann.stead("up")
    print(ann.all_output)
