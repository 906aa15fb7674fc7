"""Tests for extracting the interpreter from a shebang and the command from a run hook.

An empty result means that the program cannot be determined with certainty.
"""

import pytest

from builder.runtimes.shared_libraries.check import parse_command, parse_interpreter


@pytest.mark.parametrize(
    ("script", "program"),
    [
        ("#! /bin/sh -e\n", "/bin/sh"),
        ("#!/bin/sh\r\n", "/bin/sh\r"),
        ("#!/usr/bin/env -S node --flag\n", "node"),
        ("#!/usr/bin/env -S A=b node\n", ""),
        ('#!{{pkgPathFor "core/bash"}}/bin/bash\n', ""),
        ("#!", ""),
        ("echo", ""),
    ],
)
def test_the_interpreter_is_read_as_the_kernel_reads_it(script: str, program: str) -> None:
    assert parse_interpreter(script) == program


@pytest.mark.parametrize(
    ("hook", "program"),
    [
        ("exec 2>&1\nPORT=80 exec web \\\n --flag\n", "web"),
        ('exec "{{pkg.path}}"/bin/web', "/p/bin/web"),
        ("exec {{sh pkg.path}}/bin/web", "/p/bin/web"),
        ("exec 2>&1", ""),
        ("exec ./web", ""),
        ("exec {{cfg.program}}", ""),
        ("export PATH=/opt\nexec web", ""),
        ("if true; then\nexec web\nfi", ""),
    ],
)
def test_a_command_is_reported_only_if_it_is_certain(hook: str, program: str) -> None:
    assert parse_command(hook, prefix="/p") == program


def test_a_quoted_path_with_a_space_is_not_cut_short():
    assert parse_command('exec "{{pkg.path}}/My App/run"', prefix="/p") == ""
