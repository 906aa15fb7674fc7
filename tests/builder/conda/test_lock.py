"""Tests for reading and writing conda.lock files."""

import pytest
from msgspec.structs import replace

from builder.conda.core.environment import Environment, LockedPackage
from builder.conda.lock import LOCK_MAX, parse_lock, read_lock, render_lock
from hart.target import Target
from steadlib.errors import LimitError, PlanError

PACKAGE = LockedPackage(
    file="linux-64/x264-1!164.3-h1_2.tar.bz2", sha256="a" * 64, license='GPL "2"'
)
LOCKED = [
    Environment(
        target=Target.X86_64_LINUX,
        role="deps",
        requires=("conda:x264",),
        release="20260101000000",
        packages=(PACKAGE,),
    )
]


@pytest.mark.parametrize(("start", "line_end"), [("", "\n"), ("\ufeff", "\r\n")])
def test_lock_file_round_trip(tmp_path, start, line_end):
    (tmp_path / "lock").write_text(start + render_lock(LOCKED), newline=line_end)
    assert read_lock(tmp_path / "lock") == LOCKED


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("format = 1", "format = 2"),
        ("packages = [", "<<<<<<< HEAD\npackages = ["),
        ("linux-64/", "linux-64/../../other/"),
        ("linux-64/", "linux-aarch64/"),  # The package does not match the target.
        ("x86_64-linux", "x86_64-darwin"),
        ("conda:x264", "conda:other"),  # The required package is not locked.
        ("20260101", "20261301"),  # There is no month 13.
        ("aaaa", ""),  # The hash is empty.
    ],
)
def test_a_damaged_lock_is_refused(tmp_path, old, new):
    (tmp_path / "lock").write_text(render_lock(LOCKED).replace(old, new))
    with pytest.raises(PlanError):
        read_lock(tmp_path / "lock")


def test_only_the_size_of_a_lock_limits_its_packages():
    packages = [replace(PACKAGE, file=f"noarch/p{number}-1-0.conda") for number in range(3600)]
    locked = [replace(LOCKED[0], packages=(PACKAGE, *packages))]
    assert parse_lock(render_lock(locked)) == locked
    with pytest.raises(LimitError) as raised:
        parse_lock(render_lock(LOCKED) + "#" * LOCK_MAX)
    assert raised.value.next
