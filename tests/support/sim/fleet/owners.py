"""Apply fleet files as the projects that share a simulated ring."""

from contextlib import contextmanager
from functools import partial
from unittest.mock import patch

from stead.files.fleet_file import parse_fleet_file
from supervisor.fleet.messages import CheckFleetStatus, GetFleet
from supervisor.health.core.problem_summaries import is_unmet


@contextmanager
def owned_by(owner):
    """Let `stead apply` treat its file as the translation of a project."""
    with patch("stead.cli.fleet.apply.parse_fleet_file", partial(parse_fleet_file, owner=owner)):
        yield


def read_state(host, owner):
    return GetFleet.read_reply(host.send_command(GetFleet.command_name(), owner=owner))


def list_problems(host, owner):
    """Return the problems of an owner's status, after all of its hosts have checked."""
    reply = host.send_command(CheckFleetStatus.command_name(), owner=owner, wait_s=60)
    return CheckFleetStatus.read_reply(reply).problems


def is_healthy(host, owner):
    return not any(map(is_unmet, list_problems(host, owner)))
