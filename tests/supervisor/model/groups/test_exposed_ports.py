"""Tests for the rules of the health check that a service without a probe gets."""

import pytest

from supervisor.model.groups.exposed_ports import describe_closed_ports, resolve_exposed_ports
from supervisor.model.lifecycle.probes import parse_probes


@pytest.mark.parametrize(
    ("exports", "ports"),
    [
        ({"port": 80, "tls": 443, "admin": 9000}, [80, 443]),
        ({"port": "8080", "tls": 80, "admin": 443}, [8080, 80]),
        ({"port": 80, "tls": 0}, [80]),
        ({"port": 80, "advertised": 8000}, [80]),
        ({}, []),
    ],
)
def test_exposed_ports_follow_the_configuration(exports, ports):
    defaults = {"advertised": 80, "port": 80, "tls": 443, "admin": 9000}
    assert resolve_exposed_ports([80, 443], defaults=defaults, exports=exports) == ports


@pytest.mark.parametrize(
    ("problems", "needs_all", "fails"),
    [
        ({}, True, False),
        ({80: "", 443: ""}, True, False),
        ({80: "", 443: "closed"}, True, True),
        ({80: "", 443: "closed"}, False, False),
        ({80: "closed", 443: "closed"}, False, True),
    ],
)
def test_check_needs_all_ports_or_one(problems, needs_all, fails):
    assert bool(describe_closed_ports(problems, needs_all=needs_all)) is fails


@pytest.mark.parametrize(
    ("tables", "hooks", "is_checked"),
    [
        ({}, set(), True),
        ({"ready": {"notify": True}}, set(), False),
        ({"health": {"exec": "true"}}, set(), False),
        ({}, {"ready"}, False),
        ({}, {"health-check"}, False),
    ],
)
def test_a_declared_probe_replaces_the_check(tables, hooks, is_checked):
    probes = parse_probes(tables, frozenset(hooks), interval_s=None, subject="", exposes_ports=True)
    assert (probes.health is not None and probes.health.checks_exposed_ports) is is_checked
