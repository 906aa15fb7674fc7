"""Tests of commands that are issued before the supervisor listens on its control socket."""

import os
from types import SimpleNamespace

import pytest

import stead
from hart.root import Root
from steadlib.errors import ErrorCode
from supervisor.base.control import client
from supervisor.cli.fleet.all_hosts import list_members
from supervisor.cli.services import svc
from supervisor.client.clients import TokenClient
from supervisor.holder.main import acquire_lock
from supervisor.model.messages.service import LoadService
from supervisor.model.messages.service_status import ServiceRow
from tests.support.errors import raises_error


@pytest.fixture
def root(tmp_path, monkeypatch):
    monkeypatch.delenv("STEAD_SUP_URL", raising=False)
    root = Root(tmp_path)
    root.sup.mkdir(parents=True)
    return root


@pytest.fixture
def _holder(root):
    lock = acquire_lock(str(root.sup))
    yield
    os.close(lock)


@pytest.fixture
def supervisor(root, monkeypatch):
    """Fake the clock, and a supervisor that responds from the time `ready_s`."""
    state = SimpleNamespace(now_s=0.0, ready_s=1000.0, waits_s=[])

    def sleep(seconds):
        state.now_s += seconds

    def send(_, request):
        if state.now_s < state.ready_s:
            return client.send(root.control_socket, request)
        if isinstance(request, LoadService):
            state.waits_s.append(request.wait_s)
        return ServiceRow(service="web", state="ready")

    clock = SimpleNamespace(sleep=sleep, monotonic=lambda: state.now_s)
    monkeypatch.setattr(svc, "time", clock, raising=False)
    monkeypatch.setattr(svc, "send", send)
    monkeypatch.setattr(svc, "require_supported_supervisor", lambda _: None)
    return state


def load(root, *options):
    stead.load("svc load").main(["me/web", f"--root={root.path}", *options], standalone_mode=False)


@pytest.mark.usefixtures("_holder")
@pytest.mark.parametrize(("ready_s", "remaining_s"), [(9.95, 20), (29.95, 0.1)])
def test_load_waits_for_the_supervisor_and_then_the_service(root, supervisor, ready_s, remaining_s):
    supervisor.ready_s = ready_s
    load(root, "--wait=30")
    assert supervisor.waits_s == [remaining_s]


@pytest.mark.usefixtures("_holder")
@pytest.mark.parametrize(("options", "waited_s"), [(["--wait=30"], 30), ([], 0)])
def test_load_fails_when_the_wait_expires(root, supervisor, options, waited_s):
    with raises_error(ErrorCode.SUPERVISOR_RESTARTING):
        load(root, *options)
    assert round(supervisor.now_s) == waited_s


def test_load_waits_only_briefly_for_a_stopped_supervisor(root, supervisor):
    with raises_error(ErrorCode.SUPERVISOR_NOT_RUNNING):
        load(root, "--wait=600")
    assert round(supervisor.now_s) == 3


@pytest.mark.usefixtures("_holder")
@pytest.mark.parametrize("token", ["", "stead-sup_x"])
def test_on_all_reports_a_starting_supervisor(root, token, monkeypatch):
    monkeypatch.setenv("STEAD_SUP_TOKEN", token)
    with raises_error(ErrorCode.SUPERVISOR_RESTARTING, thing=f"supervisor of {root.path}"):
        list_members(TokenClient(str(root.path), ""))


def test_on_all_names_no_host_if_the_supervisor_is_stopped(root, monkeypatch):
    monkeypatch.setenv("STEAD_SUP_TOKEN", "stead-sup_x")
    with raises_error("unavailable", thing="--on all"):
        list_members(TokenClient(str(root.path), ""))
