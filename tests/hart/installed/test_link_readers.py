"""Tests for shells and interpreters that read a launcher instead of executing it."""

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from hart.installed.host_environment import render_launcher

LIBRARY = 'greet() { echo "hello $1"; }\n'
PYTHON_TOOL = """\
import os, sys, sibling
if __name__ == "__main__":
    print(os.environ.get("WHO"), *sys.argv[1:])
    sys.exit(3)
"""
NODE_TOOL = """\
require("./sibling.js");
if (require.main === module) {
  console.log(process.env.WHO ?? "None", ...process.argv.slice(2));
  process.exitCode = 3;
}
"""


def link_program(directory: Path, text: str) -> Path:
    """Write a program and its launcher, and return a link to the launcher."""
    program, launcher, link = (directory / name for name in ("it's/tool", "launcher", "tool"))
    program.parent.mkdir()
    program.write_text(text)
    for sibling in ("sibling.py", "sibling.js"):
        program.with_name(sibling).touch()
    launcher.write_text(render_launcher(program, {"WHO": "package", "ODD": '\\N \'\' """'}))
    for file in (program, launcher):
        file.chmod(0o755)
    link.symlink_to(launcher.name)
    return link


def find_program(name: str) -> str:
    return shutil.which(name) or pytest.skip(f"{name} is not installed")


def run(*command: object) -> tuple[int, str, str]:
    result = subprocess.run(
        list(map(str, command)), capture_output=True, text=True, check=False, timeout=60
    )
    return result.returncode, result.stdout, result.stderr


@pytest.mark.parametrize("shell", ["sh", "bash", "zsh"])
@pytest.mark.parametrize("shebang", ["", "#!/bin/sh\n", "#!/bin/false\n"])
def test_a_script_that_sources_a_link_gets_the_library_and_continues(tmp_path, shell, shebang):
    """The script keeps its own variables, even if it has the library's name."""
    link = link_program(tmp_path, shebang + LIBRARY)
    text = f'set -eu; WHO=script; . {link}; greet "$WHO $1"'
    (script := tmp_path / "scripts/tool").parent.mkdir()
    script.write_text(text)
    for arguments in ([script], ["-c", text, "name"]):
        assert run(find_program(shell), *arguments, "a") == (0, "hello script a\n", "")


def test_sourcing_a_link_returns_the_status_of_the_library(tmp_path):
    link = link_program(tmp_path, "return 5\n")
    assert run("sh", "-c", f". {link}; echo $?") == (0, "5\n", "")


def test_a_shell_script_gets_its_environment_under_any_name(tmp_path):
    link = link_program(tmp_path, '#!/bin/sh\necho "$WHO $1"\n')
    (alias := tmp_path / "alias").symlink_to(link)
    for command in ([link], [alias], ["sh", link], ["bash", link]):
        assert run(*command, "a  b") == (0, "package a  b\n", "")


@pytest.mark.parametrize(
    ("interpreter", "text"),
    [
        (sys.executable, f"#!{sys.executable} -u\n{PYTHON_TOOL}"),
        (sys.executable, f"#!/usr/bin/env python3\n{PYTHON_TOOL}"),
        # pip and conda write this header if the interpreter's path is too long for a shebang.
        (
            sys.executable,
            f"#!/bin/sh\n'''exec' {sys.executable} \"$0\" \"$@\"\n' '''\n{PYTHON_TOOL}",
        ),
        ("node", f"#!/usr/bin/env -S node --no-warnings\n{NODE_TOOL}"),
    ],
    ids=["python", "env-python", "long-python", "node"],
)
def test_an_interpreter_runs_the_program_behind_a_link(tmp_path, interpreter, text):
    """The caller has chosen the interpreter, so the package's environment does not apply."""
    link = link_program(tmp_path, text)
    assert run(find_program(interpreter), link, "a  b") == (3, "None a  b\n", "")
    assert run(link, "a  b") == (3, "package a  b\n", "")


def test_perl_obeys_the_shebang_of_the_launcher(tmp_path):
    link = link_program(tmp_path, '#!/usr/bin/env perl\nprint "$ENV{WHO} @ARGV";')
    assert run(find_program("perl"), link, "a") == (0, "package a", "")


def test_php_fails_and_names_the_program(tmp_path):
    """PHP would otherwise print the launcher, and exit with 0."""
    link = link_program(tmp_path, '#!/usr/bin/env php\n<?php echo getenv("WHO");')
    code, _, message = run(find_program("php"), link)
    assert (code, str(tmp_path / "it's/tool") in message) == (126, True)
    assert run(link) == (0, "package", "")
