"""Tests of failures and interruptions during a deployment, with a fake host.

`has_served` means that the application has worked before, so there is a state to revert to.
"""

from __future__ import annotations

from contextlib import suppress
from types import SimpleNamespace
from typing import Any, cast

import pytest

from stead.files.project_file import Project
from stead.project import desired_state
from stead.project.hosts import Hosts
from stead.project.snapshot import Snapshots
from stead.project.steps import application, settings
from stead.project.stored_options import format_options
from steadlib.errors import LimitError, ServiceError
from steadlib.limits import CONTROL_FRAME_MAX
from supervisor.base.control.messages import Request
from supervisor.model.messages.config import ApplyConfig
from supervisor.model.messages.deploy import ListRollouts, RolloutList, StartRollout
from supervisor.model.messages.service import LoadService
from supervisor.model.messages.service_status import ServiceRow
from tests.support.crash_output import NODE_14_ERROR, NODE_14_UNDER_NPM
from tests.support.project_options import build_options

RELEASE = "shop/shop/1.0/20260101000000"
PROJECT = Project(name="shop", environment="staging", limits={"memory": "1GiB"})


class RecordingHost:
    """A host on which each command that waits for the application raises `failure`."""

    label = "web1"

    def __init__(self, failure: BaseException, *, has_served: bool) -> None:
        self.failure, self.commands = failure, list[str]()
        row = ServiceRow(
            service=PROJECT.service,
            state="ready",
            ident="shop/shop",
            release=RELEASE,
            desired="up",
            has_served=has_served,
        )
        self.services = {PROJECT.service: row}

    def send(self, request: Request[Any], **_: Any) -> RolloutList:
        if not isinstance(request, ListRollouts):
            self.commands.append(request.command_name())
        if isinstance(request, LoadService | StartRollout | ApplyConfig) and request.wait_s:
            raise self.failure
        return RolloutList([], "")

    def call(self, *_: Any, **__: Any) -> dict[str, Any]:
        return {}

    def read_specs(self) -> dict[str, Any]:
        return {PROJECT.service: desired_state.BLANK_SPEC}

    def say(self, _: str) -> None: ...
    def read_services(self) -> None: ...


def make_hosts(host: RecordingHost) -> Hosts:
    record = SimpleNamespace(options=(), changing=False)
    hosts = SimpleNamespace(
        snapshots=Snapshots(),
        job_wait_s=300,
        project=PROJECT,
        is_isolated=False,
        running=[host],
        connected=[],
        data_host=host,
        project_record=record,
        user_name="ann",
    )
    hosts.choose_running_host, hosts.update_record = lambda: host, vars(record).update
    return cast(Hosts, hosts)


def test_an_interrupted_deployment_says_that_its_rollout_continues(
    capsys: pytest.CaptureFixture[str],
) -> None:
    with pytest.raises(KeyboardInterrupt):
        application.roll_out(
            make_hosts(RecordingHost(KeyboardInterrupt(), has_served=True)), RELEASE, {}, "why"
        )
    message = capsys.readouterr().err
    assert message.count("continues on the hosts") == 1
    assert "stead status --env staging" in message
    assert "stead rollback --env staging" in message


def test_interrupted_variable_change_suggests_rollback(capsys: pytest.CaptureFixture[str]) -> None:
    with (
        pytest.raises(KeyboardInterrupt),
        application.explain_failure_or_interrupt(
            make_hosts(RecordingHost(KeyboardInterrupt(), has_served=True))
        ),
    ):
        raise KeyboardInterrupt
    assert "stead rollback --env staging" in capsys.readouterr().err


def test_an_interrupted_rollback_does_not_suggest_another_one(
    capsys: pytest.CaptureFixture[str],
) -> None:
    with pytest.raises(KeyboardInterrupt), application.report_interrupt(PROJECT, is_rollback=True):
        raise KeyboardInterrupt
    message = capsys.readouterr().err
    assert "continues on the hosts" in message
    assert "stead rollback" not in message


@pytest.mark.parametrize("has_served", [False, True])
def test_new_limits_are_reverted_only_if_the_application_has_served(*, has_served: bool) -> None:
    hosts, options = (
        make_hosts(RecordingHost(ServiceError("shop", "crashes"), has_served=has_served)),
        build_options(PROJECT),
    )
    with suppress(ServiceError):
        application.apply_load_options(hosts, options)
    assert hosts.project_record.options == (() if has_served else format_options(options))


def test_dependency_change_is_not_reverted_if_application_never_served() -> None:
    host = RecordingHost(ServiceError("shop", "the old fault"), has_served=False)
    with (
        pytest.raises(ServiceError, match="the new fault"),
        application.unload_and_revert_on_failure(
            make_hosts(host), "its backing services have changed"
        ),
    ):
        raise ServiceError("shop", "the new fault")
    assert host.commands == ["unload"]


def test_oversized_configuration_is_rejected_before_sending() -> None:
    """The supervisor would close the connection, which looks like an outage."""
    host = RecordingHost(KeyboardInterrupt(), has_served=True)
    hosts = make_hosts(host)
    with pytest.raises(LimitError):
        settings.apply_config(
            hosts, hosts.data_host, PROJECT.group, {"text": "x" * CONTROL_FRAME_MAX}, wait=False
        )
    assert host.commands == []


def test_log_excerpt_ends_with_the_cause_of_a_crash_under_npm() -> None:
    log = "".join(f"2026-01-01T00:00:00.000Z {line}\n" for line in NODE_14_UNDER_NPM).encode()
    host: Any = SimpleNamespace(call=lambda _, sink: sink(log))
    assert application.read_failure_log(make_hosts(host), host)[-1] == NODE_14_ERROR
