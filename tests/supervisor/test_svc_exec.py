"""Tests for `stead svc exec`, which runs a command in a service's environment.

It runs the service's start script (the run hook) with the final `exec` replaced by the command.
"""

from __future__ import annotations

import subprocess

import pytest

from hart.root import Root
from supervisor.cli.services.svc_exec import rewrite_run_hook
from tests.support import forked
from tests.support.supervisor.real_supervisor import install_package, run_supervisor

OMITTED_FILES = {"config/service.json": "", "service.toml": ""}


@pytest.mark.parametrize(
    ("script_tail", "expected"),
    [
        ("exec web --port '80'\n", 'exec "$@"\n'),
        ("A='x y' B=2 exec web \\\n  --motd 'two\nlines'\n\n", "A='x y' B=2 exec \"$@\"\n"),
        # An `exec` inside a quoted string is left alone.
        ("export A='\nexec trap\n'\nexec web", "export A='\nexec trap\n'\nexec \"$@\"\n"),
        # Of a final && list, only the commands that prepare the environment run again.
        ("./manage.py migrate 2>&1 && A=1 exec web  # start\n", 'A=1 exec "$@"\n'),
        ("migrate && \\\n  seed 'a && b' &&\n  exec web", 'exec "$@"\n'),
        ("cd app && A=1 migrate && . ./env && exec web", 'cd app && . ./env && exec "$@"\n'),
        ('A=$(cat "a b") && export A && exec web', 'A=$(cat "a b") && export A && exec "$@"\n'),
        ("exec sh -c 'migrate && exec web'\n", 'exec "$@"\n'),
        ('exec sh -c "cd /\nmigrate && exec web"\n', None),
        ("cd app && # the code\nexec web", 'cd app && # the code\nexec "$@"\n'),
        ("flask db upgrade; flask translate compile; exec web\n", 'exec "$@"\n'),
        ("migrate; export A=1; cd app && seed; exec web", 'export A=1; cd app && exec "$@"\n'),
        ("a; b \\\n  --flag && exec web", 'exec "$@"\n'),
        ("export A=1;\nexec web", 'export A=1;\nexec "$@"\n'),
        # It is unknown whether these commands prepare the environment.
        ("prepare() { export A=1; }\nprepare && exec web", None),
        ("test -f env && . ./env; exec web", None),
        ("if test -f env; then . ./env; fi; exec web", None),
        ("migrate || export A=1 && exec web", None),
        ("a || b \\\n  --flag && exec web", None),
        ("web\n# migrate && exec web", None),
        ("exec web\necho after\n", None),
        ("web\n", None),
        ("", None),
    ],
)
def test_only_the_last_exec_is_replaced(script_tail: str, expected: str | None) -> None:
    """The result is the interpreter and the new script, or None without a final `exec`.

    The line `exec 2>&1` is dropped, so that the command keeps its own stderr.
    """
    assert rewrite_run_hook(f"#!/bin/sh\nexec 2>&1\ncd /\n{script_tail}") == (
        expected and (["/bin/sh"], f"#!/bin/sh\ncd /\n{expected}")
    )


@pytest.mark.slow
def test_command_gets_working_directory_and_environment_of_service(tmp_path) -> None:
    root = Root(tmp_path / "root")
    hook = (
        "#!/bin/sh\nexec 2>&1\ncd {{pkg.svc_data_path}}\nexport WORD={{cfg.word}}\nexec sleep 600\n"
    )
    install_package(
        root,
        "t/web/1.0/20260101000000",
        files={"hooks/run": hook, "default.toml": 'word = "hello"\n', **OMITTED_FILES},
    )
    with run_supervisor(root) as host:
        host.load("t/web")
        svc_exec = [forked.STEAD, "svc", "exec", f"--root={root.path}"]
        command = ["web", "sh", "-c", 'echo "$WORD" "$PWD" "$(cat)"; echo aside >&2; exit 7']
        result = subprocess.run(
            [*svc_exec, *command], input="typed", capture_output=True, text=True, check=False
        )
        assert (result.returncode, result.stdout, result.stderr) == (
            7,
            f"hello {root.service('web')}/data typed\n",
            "aside\n",
        )
        assert (
            subprocess.run(
                # --plain skips the run hook, so WORD is unset and printenv fails.
                [*svc_exec, "--plain", "web", "printenv", "WORD"],
                check=False,
            ).returncode
            == 1
        )
        assert (
            subprocess.run([*svc_exec, "wbe", "true"], capture_output=True, check=False).returncode
            == 5  # The misspelled service is not found.
        )
