"""Tests of `stead host reboot`: the host order, the interrupted services and the recovery check."""

from contextlib import nullcontext
from types import SimpleNamespace
from typing import Any

import pytest

from stead.hosts.reboot import require_no_inhibitor
from stead.hosts.reboot_rules import (
    Services,
    list_down_services,
    list_interrupted_services,
    list_unrecovered_services,
    order_hosts,
)
from steadlib.errors import ConflictError
from supervisor.model.messages.service_status import ProcessRow, ServiceRow

WORKER = ProcessRow(process="worker", state="ready", ready=True)


def make_services(*names: str, **fields: Any) -> dict[str, ServiceRow]:
    values = {"state": "ready", "ready": True, "health": "healthy", "desired": "up"} | fields
    return {name: ServiceRow(service=name, **values) for name in names}


def test_only_services_of_the_project_that_should_serve_count_as_down() -> None:
    services = (
        make_services("shop", health="unhealthy")
        | make_services("web-server", "blog", ready=False)
        | make_services("shop-backup", ready=False, schedule="daily")
        | make_services("shop-redis", ready=False, desired="down")
    )
    # `blog` is another project, the backup is a scheduled job, and Redis was stopped on purpose.
    assert list_down_services("shop", services) == ["shop", "web-server"]


def test_a_host_that_is_down_reboots_first_and_the_data_host_last() -> None:
    hosts = {label: make_services("shop", ready=label != "c") for label in "abcd"}
    assert order_hosts("shop", list(hosts), hosts, data_host="a") == ["c", "b", "d", "a"]


def test_services_that_no_other_host_provides_are_interrupted() -> None:
    hosts = {
        "a": make_services("shop", "shop-postgresql") | make_services("shop-backup", schedule="x"),
        "b": make_services("shop", processes=[WORKER]),
    }
    assert list_interrupted_services("a", hosts) == ["shop-postgresql"]
    assert list_interrupted_services("b", hosts) == ["shop (worker)"]
    assert list_interrupted_services("a", {"a": hosts["a"]}) == ["shop", "shop-postgresql"]


@pytest.mark.parametrize(
    ("before", "after", "unrecovered"),
    [
        (make_services("shop"), make_services("shop"), []),
        (make_services("shop"), {}, ["shop"]),
        (make_services("shop"), make_services("shop", health="unknown"), ["shop"]),
        (make_services("shop", health="unknown"), make_services("shop", health="unknown"), []),
        (make_services("shop"), make_services("shop", degraded="x"), ["shop"]),
        (make_services("shop", degraded="x"), make_services("shop", degraded="x"), []),
        # The project's own service must be ready even if it was down before. Others need not be.
        (make_services("shop", ready=False), make_services("shop", ready=False), ["shop"]),
        (make_services("blog", ready=False), make_services("blog", ready=False), []),
        (make_services("blog"), make_services("blog", ready=False), ["blog"]),
        (make_services("shop", processes=[WORKER]), make_services("shop"), ["shop (worker)"]),
    ],
)
def test_a_host_recovers_when_its_services_are_as_healthy_as_before(
    before: Services, after: Services, unrecovered: list[str]
) -> None:
    assert list_unrecovered_services("shop", before, after) == unrecovered


@pytest.mark.parametrize(
    ("output", "is_blocked"),
    [
        ('s "shutdown"\n', True),
        ('Welcome\ns "sleep:shutdown:idle"\n', True),
        ('s "handle-power-key:sleep"\n', False),
        ('No shutdown today\ns ""\n', False),
        ("", False),  # The host has no logind.
    ],
)
def test_a_shutdown_inhibitor_prevents_a_reboot(output, is_blocked) -> None:
    """`output` has logind's inhibited actions as a D-Bus string, possibly after a login banner."""
    ssh = SimpleNamespace(run=lambda _: output, login=SimpleNamespace(label="web1"))
    with pytest.raises(ConflictError) if is_blocked else nullcontext():
        require_no_inhibitor(ssh)
