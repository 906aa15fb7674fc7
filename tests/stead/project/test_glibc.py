"""Tests that each host's glibc is new enough for Stead and for the application.

A survey is the result of the script that inspects a host before a deployment.
"""

import subprocess
from unittest.mock import MagicMock

import pytest

from hart.installed.c_library import MANIFEST_LINE, get_host_glibc
from stead.agent.builds_and_transfers import list_artifacts
from stead.hosts.login import Login
from stead.hosts.operations import ListArtifacts, Lock
from stead.hosts.preflight import SURVEY_SCRIPT, Survey, check_host_requirements
from stead.project.steps import build, connect
from steadlib.errors import UsageError
from tests.support.depot.simulator import ident, make_package


def make_survey(glibc: str) -> Survey:
    return Survey(system="Linux", cpu_architecture="x86_64", has_systemd=True, glibc=glibc)


def test_the_survey_reports_glibc() -> None:
    # Run only the script's output function, `tell`, and the line that reports glibc.
    lines = [
        line for line in SURVEY_SCRIPT.splitlines() if line.startswith(("tell(", "tell glibc"))
    ]
    output = subprocess.check_output(["sh", "-c", "\n".join(lines)], text=True)
    assert Survey.parse(output).glibc == get_host_glibc()


def test_an_unsupported_host_is_refused() -> None:
    with pytest.raises(UsageError) as raised:
        check_host_requirements(
            Login.parse("a"), make_survey("2.31"), runs_services=True, web=False
        )
    assert raised.value.data["here"] == "2.31"  # "here" is the host's glibc version.


@pytest.mark.parametrize("glibc", ["2.34", "2.36", ""])
def test_required_glibc_is_checked_before_anything_is_installed(
    tmp_path, monkeypatch, glibc
) -> None:
    """The package needs glibc 2.36. Host b has `glibc`, and an unknown version ("") is accepted."""
    make_package(tmp_path, "acme/web", manifest=MANIFEST_LINE.format("2.36"))
    requests = []

    def respond(request, **_options):
        requests.append(type(request))
        if isinstance(request, ListArtifacts):
            return list_artifacts(ListArtifacts(ident=request.ident, folder=str(tmp_path)))
        return str(ident("acme/web"))

    surveys = {
        MagicMock(login=Login.parse(name)): make_survey(version)
        for name, version in (("a", "2.39"), ("b", glibc))
    }
    hosts = MagicMock(project_dir=tmp_path, unreachable={}, log_in=lambda _: list(surveys))
    installer = MagicMock(survey_hosts=lambda _: surveys)
    monkeypatch.setattr(connect, "install", installer)
    monkeypatch.setattr(connect, "programs", installer)
    monkeypatch.setattr(connect, "choose_builder", lambda *_: None)
    monkeypatch.setattr(connect, "get_host_glibc", lambda: "2.41")
    agent = MagicMock(call=respond, is_remote=False, locked_paths=set())
    monkeypatch.setattr(build, "Agent", lambda *_, **_options: agent)

    def deploy() -> None:
        builder, _ = connect.connect(hosts, MagicMock(), needs_builder=True, before_new_hosts=list)
        builder.build_application()

    if glibc == "2.34":
        with pytest.raises(UsageError) as raised:
            deploy()
        assert (raised.value.data["needed"], raised.value.data["here"]) == ("2.36", "2.34")
    else:
        deploy()
        deploy()  # A second builder uses the same agent, as after an image has got its volumes.
    assert installer.install.called == (glibc != "2.34")
    # Either way, the builder is locked only once.
    assert requests.count(Lock) == 1
