"""`stead svc exec`."""

from __future__ import annotations

import subprocess

import pytest

from hart.root import Root
from supervisor.cli.services.svc_exec import rewrite_run_hook
from tests.support import forked
from tests.support.supervisor.real_supervisor import lay_package, supervised

UNUSED = {"config/service.json": "", "service.toml": ""}


@pytest.mark.parametrize(
    ("last", "wanted"),
    [
        ("exec web --port '80'\n", 'exec "$@"\n'),
        ("A='x y' B=2 exec web \\\n  --motd 'two\nlines'\n\n", "A='x y' B=2 exec \"$@\"\n"),
        ("export A='\nexec trap\n'\nexec web", "export A='\nexec trap\n'\nexec \"$@\"\n"),
        ("exec web\necho after\n", None),
        ("web\n", None),
        ("", None),
    ],
)
def test_only_the_last_exec_is_replaced(last: str, wanted: str | None) -> None:
    assert rewrite_run_hook(f"#!/bin/sh\nexec 2>&1\ncd /\n{last}") == (
        wanted and (["/bin/sh"], f"#!/bin/sh\ncd /\n{wanted}")
    )


@pytest.mark.slow
def test_a_command_has_the_folder_and_the_variables_of_the_service(tmp_path) -> None:
    root = Root(tmp_path / "root")
    hook = (
        "#!/bin/sh\nexec 2>&1\ncd {{pkg.svc_data_path}}\nexport WORD={{cfg.word}}\nexec sleep 600\n"
    )
    lay_package(
        root,
        "t/web/1.0/20260101000000",
        files={"hooks/run": hook, "default.toml": 'word = "hello"\n', **UNUSED},
    )
    with supervised(root) as host:
        host.load("t/web")
        words = [forked.STEAD, "svc", "exec", f"--root={root.path}"]
        command = ["web", "sh", "-c", 'echo "$WORD" "$PWD" "$(cat)"; echo aside >&2; exit 7']
        done = subprocess.run(
            [*words, *command], input="typed", capture_output=True, text=True, check=False
        )
        assert (done.returncode, done.stdout, done.stderr) == (
            7,
            f"hello {root.service('web')}/data typed\n",
            "aside\n",
        )
        assert (
            subprocess.run([*words, "--plain", "web", "printenv", "WORD"], check=False).returncode
            == 1
        )
        assert (
            subprocess.run([*words, "wbe", "true"], capture_output=True, check=False).returncode
            == 5
        )
