"""Tests for cross-compilation environment variables and the diagnosis of toolchain errors."""

from __future__ import annotations

import pytest

from builder.cli.package import build
from builder.execution.cross_compilation.core.advice import explain
from builder.execution.cross_compilation.core.toolchain import ARCHITECTURES, build_cross_variables
from hart.target import Target

X86, ARM = Target.X86_64_LINUX, Target.AARCH64_LINUX


def test_each_toolchain_gets_its_own_name_for_the_target_architecture() -> None:
    arm_env = build_cross_variables(target=ARM, host=X86, has_compiler=True, steps="/build/steps")
    assert (arm_env["GOARCH"], arm_env["CGO_ENABLED"], arm_env["CC"]) == (
        "arm64",
        "1",
        "aarch64-linux-gnu-gcc",
    )
    # Autoconf calls the building machine "build" and the target machine "host".
    assert (arm_env["build_alias"], arm_env["host_alias"]) == (
        "x86_64-linux-gnu",
        "aarch64-linux-gnu",
    )
    assert arm_env["CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER"] == "aarch64-linux-gnu-gcc"
    assert "manylinux2014_aarch64" in arm_env["PIP_PLATFORM"].split()
    x86_env = build_cross_variables(target=X86, host=ARM, has_compiler=False, steps="/build/steps")
    assert (x86_env["GOARCH"], x86_env["CGO_ENABLED"], x86_env["npm_config_cpu"]) == (
        "amd64",
        "0",
        "x64",
    )
    assert (
        build_cross_variables(target=ARM, host=ARM, has_compiler=True, steps="/build/steps") == {}
    )


def test_target_option_offers_every_architecture() -> None:
    (option,) = (option for option in build.params if option.name == "target")
    assert list(option.type.choices) == list(ARCHITECTURES)  # type: ignore[attr-defined]


@pytest.mark.parametrize(
    ("line", "has_compiler", "cause", "advice"),
    [
        (
            "make: aarch64-linux-gnu-gcc: No such file or directory",
            False,
            "no C compiler",
            "apt-get install gcc-aarch64-linux-gnu",
        ),
        # The compiler exists, so this is an ordinary error and gets no diagnosis.
        ("make: aarch64-linux-gnu-gcc: error 1", True, None, ""),
        (
            "note: the `aarch64-unknown-linux-gnu` target may not be installed",
            False,
            "Rust",
            "rustup target add aarch64-unknown-linux-gnu",
        ),
        (
            "bash: line 1: ./gen: cannot execute binary file: Exec format error",
            True,
            "tried to run a program",
            "check step",
        ),
        (
            "ERROR: Can not use any platform or abi specific options unless",
            True,
            "pip can install only prebuilt",
            "copy the application code",
        ),
        ("main.c:1: error: expected ;", False, None, ""),
    ],
)
def test_toolchain_error_is_diagnosed_with_cause_and_advice(
    line: str, has_compiler: bool, cause: str | None, advice: str
) -> None:
    diagnosis = explain(["before", line], ARM, has_compiler=has_compiler)
    if cause is None:
        assert diagnosis is None
    else:
        assert diagnosis is not None
        assert cause in diagnosis[0]
        assert advice in diagnosis[1]
