"""Tests for the errors that stop a command before it changes a host."""

import subprocess
from contextlib import nullcontext
from unittest.mock import MagicMock

import pytest
from click.testing import CliRunner

from stead.cli.project import settings
from stead.files.project_file import Project
from stead.hosts.build_source import PlanChoice
from stead.hosts.login import Login
from stead.hosts.preflight import Survey
from stead.project import up
from stead.project.hosts import Hosts
from stead.project.steps import connect
from steadlib.errors import ConflictError, NotFoundError, UnavailableError

PROJECT = Project(name="shop", hosts=(Login.parse("a"), Login.parse("b")))
UPLOADS = 'service.data = ["app/uploads/"]'


@pytest.mark.parametrize(
    ("plan", "installed_release", "is_refused"),
    [
        (UPLOADS, "", True),
        ('image.volumes = ["/uploads"]', "", True),
        ('service.run = "shop {{pkg.svc_data_path}}/uploads"', "", True),
        ('service.data = ["app/a.db"]\nbinds_optional.postgresql = ["port"]', "", False),
        ("service = 1", "", False),
        (UPLOADS, "20260101000000", False),  # Data that is already split only causes a warning.
    ],
)
def test_declared_data_on_two_hosts_is_refused_before_installing_or_building(
    tmp_path, monkeypatch, plan, installed_release, is_refused
):
    (tmp_path / "plan.toml").write_text(plan)
    survey = Survey(
        system="Linux", cpu_architecture="x86_64", has_systemd=True, stead_release=installed_release
    )
    surveys = {MagicMock(login=login): survey for login in PROJECT.hosts}
    hosts = MagicMock(project=PROJECT, project_dir=tmp_path, log_in=lambda _: list(surveys))
    installer, builder = MagicMock(survey_hosts=lambda _: surveys), MagicMock()
    monkeypatch.setattr(connect, "install", installer)
    monkeypatch.setattr(connect, "programs", installer)
    monkeypatch.setattr(connect, "open_builder", builder)
    with pytest.raises(ConflictError) if is_refused else nullcontext():
        connect.connect(hosts, MagicMock(), needs_builder=True, before_new_hosts=list)
    assert {installer.plan_installs.called, builder.called} == {not is_refused}


@pytest.mark.parametrize(("name", "is_former"), [("a", False), ("lost", True)])
def test_an_unreachable_former_host_can_be_forgotten(tmp_path, name, is_former):
    with Hosts(PROJECT, tmp_path) as hosts:
        hosts.unreachable[Login.parse(name)] = UnavailableError(name, "timed out", next="retry")
        with pytest.raises(UnavailableError) as raised:
            hosts.require_all_connected("every host is needed")
    assert (f"stead host remove --forget {name}" in raised.value.next) == is_former


@pytest.mark.parametrize("previous_hosts", [(), PROJECT.hosts])
def test_the_first_hosts_are_saved_if_the_build_stops(tmp_path, monkeypatch, previous_hosts):
    """The advice for an omission includes `stead set`, which reads the hosts from stead.toml."""
    (tmp_path / "stead.toml").touch()
    checkout = MagicMock(project=PROJECT, path=tmp_path, previous_hosts=previous_hosts)
    builder = MagicMock()
    builder.build_application.side_effect = ConflictError("the plan", "has omissions")
    monkeypatch.setattr(connect, "connect", lambda *_, **__: (builder, set()))
    with pytest.raises(ConflictError), up.build_and_lock(checkout, up.Request(command_name="up")):
        pass
    assert checkout.save.called == (not previous_hosts)


def test_importing_only_empty_values_sets_up_a_new_host(tmp_path, monkeypatch):
    (tmp_path / ".env").write_text("A=\n")
    set_up = MagicMock(side_effect=UnavailableError("a", "timed out"))
    monkeypatch.setattr(settings, "connect_or_set_up", set_up)
    CliRunner().invoke(settings.set_values, ["--from", str(tmp_path / ".env")])
    assert set_up.call_args.kwargs["has_values"]


@pytest.mark.parametrize(
    ("plan", "choice", "engine_side", "is_refused"),
    [
        ("", PlanChoice(), "", True),
        ("", PlanChoice(), "laptop", False),
        ("", PlanChoice(), "host", False),
        ("", PlanChoice(native=True), "", False),
        ("", PlanChoice(image="nginx"), "", False),
        ('image.dockerfile = "Dockerfile"', PlanChoice(), "", True),
        ('image.reference = "nginx"', PlanChoice(), "", False),
        ('image.reference = "nginx"', PlanChoice(image="Dockerfile"), "", True),
    ],
)
def test_a_dockerfile_that_no_machine_can_build_is_refused_before_installing(
    tmp_path, monkeypatch, plan, choice, engine_side, is_refused
):
    (tmp_path / "Dockerfile").write_text("FROM scratch\n")
    if plan:
        (tmp_path / "plan.toml").write_text(plan)
    for side in ("laptop", "host"):
        (tmp_path / side).mkdir()
        (tmp_path / side / "docker").write_text(f"#!/bin/sh\nexit {int(side != engine_side)}")
        (tmp_path / side / "docker").chmod(0o755)
    (tmp_path / "host/timeout").symlink_to("/usr/bin/timeout")
    monkeypatch.setenv("PATH", str(tmp_path / "laptop"), prepend=":")
    monkeypatch.setenv("STEAD_IMAGE_BUILDER", "docker")

    def run(script, *arguments, **_options):
        command = ["/bin/sh", "-c", script, "sh", *arguments]
        return subprocess.check_output(command, env={"PATH": tmp_path / "host"}, text=True)

    ssh = MagicMock(login=PROJECT.hosts[0], run=run)
    surveys = {ssh: Survey(system="Linux", cpu_architecture="aarch64", has_systemd=True)}
    hosts = MagicMock(project=PROJECT, project_dir=tmp_path, log_in=lambda _: [ssh])
    installer = MagicMock(survey_hosts=lambda _: surveys)
    monkeypatch.setattr(connect, "install", installer)
    monkeypatch.setattr(connect, "programs", installer)
    monkeypatch.setattr(connect, "open_builder", MagicMock())
    monkeypatch.setattr(connect, "choose_builder", lambda *_: ssh.login)
    with pytest.raises(NotFoundError) if is_refused else nullcontext():
        connect.connect(
            hosts, MagicMock(), needs_builder=True, before_new_hosts=list, plan_choice=choice
        )
    assert installer.plan_installs.called != is_refused
