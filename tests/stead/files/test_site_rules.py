"""Reject invalid site settings in stead.toml."""

import pytest

from steadlib.errors import FormatError
from tests.support.projects.project_files import parse_project


@pytest.mark.parametrize(
    "line",
    [
        'canonical-domain = "other.test"',
        'allow-from = ["office"]',
        'password = "hunter2"',
        'jobs = "twice"',
        'traffic-check = "yes"',
        'run-on.worker = "web1"',
    ],
)
def test_an_invalid_setting_is_rejected(line):
    with pytest.raises(FormatError):
        parse_project(line)
