"""Tests for the errors that stop a command before it changes a host."""

from contextlib import nullcontext
from unittest.mock import MagicMock

import pytest
from click.testing import CliRunner

from stead.project import up
from stead.project.cli import settings
from stead.project.configuration.project_file import Login, Project
from stead.project.hosts import Hosts
from stead.project.preflight import Survey
from stead.project.steps import connect
from steadlib.errors import ConflictError, UnavailableError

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
    monkeypatch.setattr(connect, "Builder", builder)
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
