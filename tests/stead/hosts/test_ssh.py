"""Tests of running commands over SSH with different login shells and user configurations."""

from __future__ import annotations

import os
import shutil
import subprocess
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from stead.hosts.login import Login
from stead.hosts.ssh import Ssh
from steadlib.errors import DeniedError

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(shutil.which("ssh") is None, reason="needs OpenSSH"),
]
ARGUMENTS = st.lists(
    st.binary().map(lambda data: data.replace(b"\0", b""))
    | st.text("\\'\"!$`\n {}*~#%07c").map(str.encode),
    max_size=5,
)
Connect = Callable[..., Ssh]


@pytest.fixture
def connect(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Connect]:
    """Replace `ssh` with a script that reads a real configuration and runs the command here."""
    real_ssh = shutil.which("ssh")
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    monkeypatch.setenv("HOME", str(tmp_path))

    def create_ssh(*, config: str = "", login: str = 'exec sh -c "$command"') -> Ssh:
        (tmp_path / "config").write_text(config)
        # `ssh -G` only prints the options. The empty loop sets $command to the last argument.
        (tmp_path / "ssh").write_text(
            f'#!/bin/sh\ncase " $* " in *" -G "*) exec {real_ssh} -F {tmp_path}/config "$@";; '
            f"esac\nfor command; do :; done\n{login}\n"
        )
        (tmp_path / "ssh").chmod(0o755)
        ssh = Ssh(Login.parse("deploy@host.test"))
        stack.callback(ssh.close)
        return ssh

    with ExitStack() as stack:
        yield create_ssh


def read_effective_options(ssh: Ssh) -> dict[str, str]:
    output = subprocess.run(
        ssh.build_argv(["true"], "-T", "-G"), capture_output=True, text=True, check=True
    ).stdout
    return dict(line.partition(" ")[::2] for line in output.splitlines())


@pytest.mark.parametrize("shell", ["sh", "bash", "zsh", "tcsh", "fish"])
def test_arguments_and_input_pass_through_every_login_shell(connect: Connect, shell: str) -> None:
    if shutil.which(shell) is None:
        pytest.skip(f"needs {shell}")
    ssh = connect(login=f'exec {shell} -c "$command"')
    script = 'printf "%s\\0" "$@"\ncat\nexit 3'

    @settings(max_examples=25, deadline=None)
    @given(ARGUMENTS)
    @example([b"a\\\\b", b"ends\\", b"it's", b"!!", b"two\nlines\n", b"", bytes(range(1, 256))])
    def check(arguments: list[bytes]) -> None:
        command = ["sh", "-c", script, "sh", "first", *map(os.fsdecode, arguments)]
        result = subprocess.run(
            ssh.build_argv(command), input=b"\0input", capture_output=True, check=False
        )
        assert (result.returncode, result.stdout) == (
            3,
            b"\0".join([b"first", *arguments, b"\0input"]),
        ), result.stderr

    check()


def test_user_timeouts_and_control_path_take_precedence(connect: Connect) -> None:
    user_options = {
        "connecttimeout": "120",
        "serveraliveinterval": "60",
        "serveralivecountmax": "9",
        "controlpath": "/run/mine",
    }
    options = read_effective_options(
        connect(config="".join(f"{name} {value}\n" for name, value in user_options.items()))
    )
    assert user_options.items() <= options.items()


@pytest.mark.parametrize(("setting", "seconds"), [("", "30"), ("ControlPersist 10m", "600")])
def test_user_control_master_outlives_command_that_opens_it(
    connect: Connect, setting: str, seconds: str
) -> None:
    """Without ControlPersist, the command's exit would close every other session to the host."""
    options = read_effective_options(
        connect(config=f"ControlMaster auto\nControlPath /run/mine\n{setting}\n")
    )
    assert options["controlpersist"] == seconds


@pytest.mark.parametrize("config", ["", "BatchMode yes\n"])
def test_defaults_enable_timeouts_and_connection_sharing(connect: Connect, config: str) -> None:
    """On Debian, BatchMode changes the default of ServerAliveInterval to five minutes."""
    options = read_effective_options(connect(config=config))
    assert (
        options["connecttimeout"],
        options["serveraliveinterval"],
        options["controlmaster"],
    ) == ("10", "7", "auto")


def test_settings_for_interactive_logins_do_not_replace_the_command(connect: Connect) -> None:
    config = (
        "RemoteCommand tmux attach\nRequestTTY force\nSessionType none\nStdinNull yes\n"
        "ForkAfterAuthentication yes\n"
    )
    options = read_effective_options(connect(config=config))
    assert "remotecommand" not in options
    expected = {
        "requesttty": "false",
        "sessiontype": "default",
        "stdinnull": "no",
        "forkafterauthentication": "no",
    }
    assert expected.items() <= options.items()


@pytest.mark.parametrize("exit_code", [0, 1, 142])
def test_a_login_that_runs_no_commands_is_reported_with_its_message(
    connect: Connect, exit_code: int
) -> None:
    """Cloud images give root a forced command that names the user to log in as."""
    with pytest.raises(DeniedError, match=r"does not run commands.*Log in as admin"):
        connect(login=f"echo 'Log in as admin.'; echo; exit {exit_code}").become_root()
