"""The dashboard's page for an application that `stead up` has deployed."""

import asyncio
import dataclasses
import json
from types import SimpleNamespace

import pytest
from msgspec import structs
from msgspec.structs import replace

from stead.hosts.dashboard_tunnel import sign_in
from supervisor.features.metrics.core.graph import locate_times
from supervisor.features.metrics.core.spans import HOUR
from supervisor.features.projects import project_page
from supervisor.features.projects.project_page import can_roll_back
from supervisor.features.web_ui import session
from supervisor.fleet.core.project_record import Deployment, State
from supervisor.model.groups.census import ServiceFailure
from supervisor.model.messages.deploy import RolloutState
from supervisor.model.symptom import IncidentKind, Symptom
from supervisor.ring.remote_commands import operators
from tests.support.gateway.control_client import create_operator_token
from tests.support.gateway.fake_host import become_ready
from tests.support.gateway.pages import fetch_page
from tests.support.gateway.project_record import write_project
from tests.support.gateway.running_gateway import serve_gateway

RELEASE = "t/app/1.0/20260101000000"


@pytest.mark.asyncio
async def test_the_page_shows_the_commit_the_log_and_the_backups(tmp_path):
    async with serve_gateway(tmp_path) as (host, gateway):
        host.sys = dataclasses.replace(host.sys, member_id=host.ring.key.id.hex())
        write_project(host.root.path, "app", [RELEASE])
        token = create_operator_token(host)
        assert 'href="/projects/app"' in await fetch_page(gateway, token, "/")
        assert ">not serving<" in await fetch_page(gateway, token, "/projects/app")
        become_ready(host.load(RELEASE))
        text = await fetch_page(gateway, token, "/projects/app")
        # `write_project` records the deployed commit 1111111 and the failed commit fffffff.
        for expected in (">healthy<", "1111111", "ann@example.org", "/var/backups", "data-log="):
            assert expected in text
        assert "fffffff" in text, "the failed deployment is listed"


@pytest.mark.asyncio
@pytest.mark.parametrize(("service", "expected"), [("app", "/projects/app"), ("unknown", "/")])
async def test_stead_open_gets_a_session_and_a_page_that_exists(
    tmp_path, monkeypatch, service, expected
):
    async def update_tokens(host, edit):
        tokens = edit(host.remote.get_trusted_tokens())
        host.ring.put(operators.DOCUMENT, operators.encode_tokens(tokens))

    monkeypatch.setattr(session, "update_tokens", update_tokens)
    async with serve_gateway(tmp_path) as (host, gateway):
        write_project(host.root.path, "app", [RELEASE])
        token = create_operator_token(host)
        path = f"/projects/{service}"
        cookie, first_page = await asyncio.to_thread(sign_in, gateway.address[1], token, path)
        assert first_page == expected
        assert token not in cookie


@pytest.mark.parametrize(
    ("change", "expected"),
    [
        ({}, True),
        ({"command": "rollback"}, False),
        ({"rollout_id": "earlier"}, False),  # The last command started no rollout.
        ({"hosts": ("web1", "web2")}, False),
        ({"settings": {"domains": '["new.test"]'}}, False),
        ({"generation": 2}, False),  # The data has changed.
    ],
)
def test_rollback_button_is_offered_only_after_a_change_of_code_or_variables(change, expected):
    previous = State(command="up", deployment=Deployment(release=RELEASE), rollout_id="earlier")
    last = structs.replace(previous, **{"rollout_id": "latest", **change})
    status = SimpleNamespace(result=RolloutState.DONE, rollout_id="latest")
    assert can_roll_back([previous, last], status) is expected


@pytest.mark.asyncio
async def test_root_cause_remedy_and_backup_appear_at_the_top(tmp_path, monkeypatch):
    async with serve_gateway(tmp_path) as (host, gateway):
        write_project(host.root.path, "app", [RELEASE])
        failure = ServiceFailure(reason="it fails", since=1)
        disk = Symptom(
            kind=IncidentKind.DISK_FULL,
            group="",
            host=host.sys.hostname,
            failure=failure,
            next_step="",
        )
        crash = replace(disk, kind=IncidentKind.CRASH_LOOP, group="app.default")
        monkeypatch.setattr(project_page, "list_symptoms", lambda _: [crash, disk])
        top = (await fetch_page(gateway, create_operator_token(host), "/projects/app")).partition(
            "<h2>"
        )[0]
        # The full disk explains the crash loop, so only the disk is shown.
        assert top.count("data-check=") == 1
        for expected in ('data-check="disk"', "du -a", "/var/backups"):
            assert expected in top


def test_only_rollouts_within_a_graph_are_marked():
    """Positions are minutes after `begin`. A time just past the right edge (9630) is clamped."""
    assert locate_times(HOUR, begin=6000, times=[5000, 6000, 7830, 9630, 20_000]) == [0, 30.5, 60]


@pytest.mark.asyncio
async def test_page_warns_about_data_without_a_second_copy(tmp_path):
    async with serve_gateway(tmp_path) as (host, gateway):
        host.sys = dataclasses.replace(host.sys, member_id=host.ring.key.id.hex())
        write_project(host.root.path, "app", [RELEASE])
        hosts = {"1": {"login": "me@web1", "member": host.sys.member_id}}
        record = {"hosts": hosts, "backup_host": "1", "backup_at": "@hourly"}
        (host.root.path / "projects/app/record.json").write_text(json.dumps(record))
        text = await fetch_page(gateway, create_operator_token(host), "/projects/app")
        assert 'data-check="copy"' in text
        assert 'data-kind="files"' in text
