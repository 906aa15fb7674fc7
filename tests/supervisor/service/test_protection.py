"""A supervisor without a protective feature reports that the protection is missing."""

from dataclasses import replace

import pytest

from hart.root import Root
from supervisor.api.feature_hooks import FeatureHooks
from supervisor.model.groups.census import build_census
from supervisor.model.groups.exposure import Exposure
from supervisor.model.private_network import NETWORK_GROUP
from supervisor.service.protection import OPEN_PORTS, BaseFirewall, report_missing_feature
from tests.support.ring.records import PEER, member
from tests.support.supervisor.real_supervisor import install_package
from tests.support.supervisor.simulated_supervisor import simulated
from tests.support.supervisor.start_order import make_spec


@pytest.fixture
def host(tmp_path, monkeypatch):
    for feature in ("firewall", "private_network"):
        for hook in ("create_firewall", "create_tunnel", "create_parts"):
            path = f"supervisor.features.{feature}.hooks.Hooks.{hook}"
            monkeypatch.setattr(path, getattr(FeatureHooks, hook))
    root = Root(tmp_path)
    install_package(root, "me/web/1/20260101000000")
    with simulated(root, own_user=True) as supervisor:
        yield supervisor


def test_an_isolated_service_reports_the_missing_firewall(host):
    assert host.stead("svc", "load", "me/web", "--isolate", "--wait", "60").returncode == 0
    problems = [notice["problem"] for notice in host.service_status("web")["isolation"]]
    assert report_missing_feature("firewall", OPEN_PORTS).problem in problems


@pytest.mark.parametrize("exposure", [None, Exposure()])
def test_the_peer_of_an_isolated_service_reports_the_missing_firewall(exposure):
    firewall = BaseFirewall(lambda: build_census([replace(member(PEER), exposure=exposure)]))
    assert bool(firewall.list_notices(make_spec("web"))) == (exposure is not None)
    assert not firewall.list_notices(make_spec("other"))


def test_services_report_a_private_network_that_the_host_ignores(host):
    host.send_command("load", ident="me/web", wait_s=60)
    assert not host.service_status("web")["less"]
    host.send_command("config apply", group=NETWORK_GROUP, body=b"port = 9639", wait_s=0)
    assert host.service_status("web")["less"]
