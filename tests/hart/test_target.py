"""Tests for targets, which name a package's architecture and OS, such as `x86_64-linux`."""

from __future__ import annotations

import pytest

from hart.target import Target, host_target, target_of
from steadlib.errors import FormatError
from tests.support.errors import raises_error


@pytest.mark.parametrize("target", list(Target))
def test_target_round_trips_through_text(target: Target) -> None:
    """Surrounding whitespace is ignored, because the text often comes from a file."""
    assert Target.parse(f" {target}\n") is target
    assert str(target) == target.value


@pytest.mark.parametrize(
    "text",
    [
        "",
        "linux",
        "x86_64",
        "X86_64-LINUX",
        "x86_64-linux\x00",
        "x86_64-linux-kernel3",
        "x" * 10_000,
    ],
)
def test_an_unknown_target_is_refused(text: str) -> None:
    """Guessing could run a package on the wrong platform."""
    with pytest.raises(FormatError) as caught:
        Target.parse(text)
    assert "x86_64-linux" in caught.value.next  # The hint lists the valid targets.
    assert len(str(caught.value)) < 200  # Long input is truncated in the message.


@pytest.mark.parametrize(
    ("machine", "system", "target"),
    [
        ("x86_64", "Linux", Target.X86_64_LINUX),
        ("amd64", "Linux", Target.X86_64_LINUX),
        ("aarch64", "Linux", Target.AARCH64_LINUX),
        ("arm64", "Darwin", Target.AARCH64_DARWIN),
        ("AMD64", "Windows", Target.X86_64_WINDOWS),
    ],
)
def test_architecture_aliases_are_recognised(machine: str, system: str, target: Target) -> None:
    """Operating systems use different names for the same architecture."""
    assert target_of(machine, system) is target


def test_unsupported_architecture_is_an_error() -> None:
    with raises_error("usage", thing="this machine (riscv64 Linux)"):
        target_of("riscv64", "Linux")


def test_host_target_is_detected() -> None:
    """The tests run on Linux."""
    assert host_target() in (Target.X86_64_LINUX, Target.AARCH64_LINUX)
