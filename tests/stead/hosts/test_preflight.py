"""Refuse an unsuitable host. A survey is the output of the script that inspects it."""

import pytest

from stead.hosts import preflight
from stead.hosts.login import Login
from steadlib.errors import SteadError

ONE_HOST, TWO_HOSTS = (Login.parse("a"),), (Login.parse("a"), Login.parse("b"))
# Ports are hexadecimal (0016 is SSH), and free space is a block count and a block size.
FRESH_HOST_SURVEY = "Welcome!\n" + "".join(
    f"stead-survey {line}\n"
    for line in ("system Linux", "systemd /run", "ports 0016", "free 999999 4096")
)


@pytest.mark.parametrize(
    ("survey_line", "message"),
    [
        ("systemd ", "is not a Linux host with systemd"),
        ("machine armv7l", "armv7l"),
        ("ports 0016 01BB", "port 443"),
        ("root /srv/stead", "root directory /srv/stead"),
        ("services web", "other than the systemd unit"),
        ("free 1000 4096", "3 MiB of free disk space"),
    ],
)
def test_unsuitable_host_is_rejected(survey_line: str, message: str) -> None:
    preflight.check_host_requirements(
        ONE_HOST[0], preflight.Survey.parse(FRESH_HOST_SURVEY), runs_services=True, web=True
    )
    with pytest.raises(SteadError, match=message):
        preflight.check_host_requirements(
            ONE_HOST[0],
            preflight.Survey.parse(f"{FRESH_HOST_SURVEY}stead-survey {survey_line}\n"),
            runs_services=True,
            web=True,
        )


def test_only_changes_to_existing_installation_need_confirmation() -> None:
    def describe_changes(survey_line: str) -> str:
        return "".join(
            preflight.describe_changes(
                preflight.Survey.parse(f"{FRESH_HOST_SURVEY}stead-survey {survey_line}\n"),
                release="2",
            )
        )

    assert (
        describe_changes("") == describe_changes("release 2") == describe_changes("release 3") == ""
    )
    assert describe_changes("release 1").startswith("upgrade Stead")
    assert describe_changes("program /opt/stead/bin/stead").startswith(
        "replace the installed Stead"
    )
