"""`stead apply` and `stead status` fail when visitors or clients cannot connect."""

import pytest

from tests.support.lab.laptop import Exit
from tests.support.lab.small_fleet import add_site, create_repository

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1500)]
FIREWALL = """table inet own {{ chain input {{ type filter hook input priority -10;
  iif != "lo" tcp dport {port} drop
}}; }}
"""


def list_unmet(ann):
    rows = ann.json("status", code=Exit.PROBLEM_FOUND)["requirements"]
    return {(row["need"], *row["hosts"]) for row in rows if row["state"] != "met"}


def test_a_firewall_before_visitors_or_between_hosts_is_no_success(lab, ann):
    first, second = hosts = lab.boot(2)
    create_repository(ann, *hosts)
    add_site(ann, *hosts)
    lab.run_nft(second, FIREWALL.format(port=443))
    assert "443" in ann.run("apply", "--yes", code=Exit.SERVICE_FAILED).stderr
    assert list_unmet(ann) == {("visit", "web2")}
    lab.run_nft(second, "delete table inet own")
    ann.run("apply")

    lab.run_nft(first, FIREWALL.format(port=8080))
    assert list_unmet(ann) == {("bind", "web2")}
    lab.run_nft(first, "delete table inet own")
    ann.run("status")

    lab.run_nft(second, FIREWALL.format(port=80))
    assert "at risk" in {problem["level"] for problem in ann.json("status")["problems"]}
    lab.run_nft(second, FIREWALL.format(port=443))
    ann.run("status", code=Exit.PROBLEM_FOUND)
    ann.commit("fleet.toml", "[fleet]\n", "[fleet]\ncheck-from-outside = false\n")
    ann.run("apply")
    ann.run("status")
