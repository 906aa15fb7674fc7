"""What people read when a package needs another Python."""

from __future__ import annotations

import pytest

from builder.source.lock_files.requires_python import check_python_conflict
from steadlib.errors import PlanError

PIP = """\
ERROR: Ignored the following versions that require a different python version: 6.0 Requires-Python >=3.12; 6.1 Requires-Python >=3.13
ERROR: Could not find a version that satisfies the requirement {wanted} (from versions: 4.2, 5.2)
ERROR: No matching distribution found for {wanted}
"""  # noqa: E501
UV = (
    "  Because the requested Python version (>=3.11) does not satisfy Python>=3.12 and django==6.0 "
    "depends on Python>=3.12, we can"
)


@pytest.mark.parametrize(
    ("output", "message"),
    [
        (
            PIP.format(wanted="Django==6.0"),
            "Django 6.0: requires Python >=3.12, but the build uses 3.11.2",
        ),
        (
            PIP.format(wanted="Django>=6"),
            "Django 6.1: requires Python >=3.13, but the build uses 3.11.2",
        ),
        (UV, "django 6.0: requires Python >=3.12, but the build uses 3.11.2"),
    ],
)
def test_the_needed_python_is_named(output: str, message: str) -> None:
    """Not all versions that there are."""
    with pytest.raises(PlanError) as error:
        check_python_conflict(output, local_version="3.11.2")
    assert str(error.value) == message


def test_other_failures_stay_what_they_are() -> None:
    """Also if only other versions need another Python."""
    check_python_conflict(
        "ERROR: No matching distribution found for djangoo", local_version="3.11.2"
    )
    check_python_conflict(PIP.format(wanted="Django==5.1"), local_version="3.11.2")
