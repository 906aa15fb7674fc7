"""Tests that each host's glibc is new enough for Stead and for the application.

A survey is the result of the script that inspects a host before a deployment.
"""

import subprocess

import pytest

from hart.installed.c_library import get_host_glibc
from stead.hosts.login import Login
from stead.hosts.preflight import SURVEY_SCRIPT, Survey, check_host_requirements
from steadlib.errors import UsageError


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
