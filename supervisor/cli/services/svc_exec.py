"""The `stead svc exec` command, which runs a command in the environment of a service."""

from __future__ import annotations

import os
import re
import signal
import subprocess
from collections.abc import Sequence
from typing import Any, Final

import click

from hart.image.settings import RUN_IMAGE
from hart.installed.pins import ident_of, read_table
from hart.installed.tree import InstalledTree
from hart.root import Root
from hart.runtime.view import wrap_command
from hart.toml import dumps
from steadlib.cli import declare
from steadlib.cli.options import root_option
from steadlib.errors import NotFoundError, UsageError
from steadlib.files import translate_os_errors
from steadlib.linux.account import can_switch_user, clean_environment
from steadlib.linux.service_user import NOBODY
from steadlib.linux.system_calls import memfd_create
from supervisor.cli.options import choose_root
from supervisor.model.aws_role import build_role_environment
from supervisor.model.spec.spec import ServiceSpec, validate_service_name
from supervisor.model.template_rendering.release import (
    build_data_mount,
    build_image_view,
    build_private_view,
    choose_account,
)

# Matches a first line such as "#!/bin/sh" or "#!/usr/bin/env bash".
SHELL_SHEBANG: Final = re.compile(r"#! ?(?P<shell>\S*/(?:env )?(?:ba|da)?sh)\b.*\n")
# Matches one shell word, which may have quoted parts, such as a"b c".
SHELL_WORD: Final = r"""(?:[^\s'"]|'[^']*'|"[^"]*")*"""
# Matches the last command of a script if it has the form `PORT=80 exec server --flag`, but not if
# it only redirects, as `exec 2>&1` does. `prefix` is the text up to and including "exec".
FINAL_EXEC: Final = re.compile(
    rf"^(?P<prefix>[ \t]*(?:\w+={SHELL_WORD} +)*exec) +(?!\d*[<>])(?:[^\n\\']|\\.|'[^']*')+\s*\Z",
    re.MULTILINE | re.DOTALL,
)
# Matches a simple command or a pipeline. It has no comment, `;`, `||` or subshell.
COMMAND: Final = (
    r"""(?:'[^']*'|"(?:[^"\\]|\\.)*"|\$\([^()]*\)|\\.|[<>]&|\|(?!\|)|(?<=\S)#|[^\n\\'"&|;()#])++"""
)
# Matches a command and its `&&` or `;`, up to the start of the next command.
LIST_ITEM: Final = re.compile(rf"({COMMAND})(&&(?:\s|\\\n)*+|;(?:[ \t]|\\\n)*+)", re.DOTALL)
# Matches the end of a script if it has the form `cd app && migrate; exec server`.
FINAL_LIST: Final = re.compile(
    rf"^(?P<commands>(?:{LIST_ITEM.pattern})+)"
    rf"(?P<prefix>(?:\w+={SHELL_WORD} +)*exec) +(?!\d*[<>]){COMMAND}(?:#[^\n]*)?\s*\Z",
    re.MULTILINE | re.DOTALL,
)
ASSIGNMENTS: Final = re.compile(
    r"""(?:\w+=(?:'[^']*'|"(?:[^"\\]|\\.)*"|\$\([^()]*\)|\\.|\S)*+\s*)*""", re.DOTALL
)
# The shell's builtins that change the environment of later commands.
ENVIRONMENT_BUILTINS: Final = frozenset(
    {".", "source", "eval", "cd", "pushd", "export", "readonly", "declare", "read", "set", "unset"}
    | {"umask", "ulimit", "exec"}
)
SHELL_KEYWORDS: Final = frozenset(
    {"if", "then", "elif", "else", "fi", "for", "while", "until", "do", "done", "esac", "{", "}"}
)


@declare.command(
    "svc exec",
    "Run a command with a service's user and environment",
    needs_linux=True,
    forwards_arguments=True,
)
@root_option
@click.option(
    "--plain",
    is_flag=True,
    help="Skip the run hook and use only the package's user and environment.",
)
@click.argument("name")
@click.argument("command", nargs=-1, required=True)
def exec_in_service(name: str, command: tuple[str, ...], root: str | None, *, plain: bool) -> int:
    """Run COMMAND with a service's user, working directory, environment and secrets.

    COMMAND runs alongside the service. The service's run hook is executed up to its final `exec`,
    where COMMAND replaces the service's program. The exit code is that of COMMAND. Options for
    `stead` must come before NAME.

    Example:  stead svc exec shop python manage.py shell
    """
    stead_root = choose_root(root)
    argv = list(command[1:] if command[0] == "--" else command)
    inherited_fds: list[int] = []
    if not argv:
        raise UsageError("stead svc exec", "needs a command", next=f"stead svc exec {name} sh")
    # These are the arguments for --plain. Building them also checks that the service is loaded.
    popen_args = build_popen_args(stead_root, name, ["/bin/sh", "-c", 'exec "$@"', "sh"], argv)
    if not plain:
        shell_command, script = _load_run_hook(stead_root, name)
        # Pass the script in a memfd, because it contains secrets and any user can read a command
        # line.
        script_fd = memfd_create("run")
        inherited_fds.append(script_fd)
        os.write(script_fd, script.encode(errors="surrogateescape"))
        popen_args = build_popen_args(
            stead_root, name, [*shell_command, f"/proc/self/fd/{script_fd}"], argv
        )
    with subprocess.Popen(**popen_args, pass_fds=inherited_fds) as child:
        # The terminal already sends SIGINT to the child.
        signal.signal(signal.SIGINT, signal.SIG_IGN)
        for signum in (signal.SIGTERM, signal.SIGHUP):
            signal.signal(signum, lambda number, _: child.send_signal(number))
    # As in a shell, a command that is killed by signal N has the exit code 128+N.
    return child.returncode if child.returncode >= 0 else 128 - child.returncode


def _load_run_hook(root: Root, name: str) -> tuple[list[str], str]:
    """Return the shell command and the rewritten script of a service's run hook."""
    hook = root.service(name) / "run"
    if not hook.exists():
        raise NotFoundError(
            f"service {name}",
            "has never started, so its environment is unknown",
            next=f"stead why {name}",
        )
    with translate_os_errors(hook):
        shell_and_script = rewrite_run_hook(hook.read_text(errors="surrogateescape"))
    if shell_and_script is None:
        raise UsageError(
            f"run hook of {name}",
            "is not a shell script that ends with `exec PROGRAM`",
            # `stead run` shows this on another machine, where `stead svc exec` does not work.
            next="repeat the command with --plain as its first option, to skip the hook",
        )
    return shell_and_script


def rewrite_run_hook(hook: str) -> tuple[list[str], str] | None:
    """Rewrite a run hook so that it execs its arguments instead of the service's program.

    Return a (shell command, script) tuple, or None if the hook is not a shell script that ends with
    `exec`.
    """
    shebang = SHELL_SHEBANG.match(hook)
    start = _shorten_list(hook)
    if start is None and (final_exec := FINAL_EXEC.search(hook)):
        start = hook[: final_exec.start()] + final_exec["prefix"]
    if shebang is None or start is None:
        return None
    script = f'{start} "$@"\n'
    # Keep the command's standard error separate from its standard output.
    script = script.replace("\nexec 2>&1\n", "\n", 1)
    return shebang["shell"].split(), script


def _shorten_list(hook: str) -> str | None:
    """Return a hook that ends with `A && exec B` or `A; exec B` up to its `exec`, if that is safe.

    A is kept only if it prepares the environment. A program, such as a migration, has already run
    for the service, and cannot change the shell's environment.
    """
    final_list = FINAL_LIST.search(hook)
    if final_list is None:
        return None
    start = hook[: final_list.start()]
    if start.rstrip().endswith(("\\", "|")):
        return None  # The list continues an earlier line.
    follows_program = depends_on_program = False
    for command, separator in LIST_ITEM.findall(final_list["commands"]):
        words = ASSIGNMENTS.sub("", command.replace("\\\n", "").strip(), count=1).split()
        if not words or words[0] in ENVIRONMENT_BUILTINS:
            start += f"{command.strip()}{'; ' if separator.startswith(';') else ' && '}"
            depends_on_program |= follows_program
        elif words[0] in SHELL_KEYWORDS:
            return None  # The commands of a condition or a loop cannot be taken apart.
        elif re.search(rf"(?m)^\s*(?:function +)?{re.escape(words[0])} *[({{]", start):
            return None  # A shell function may do both.
        else:
            follows_program = True
        if separator.startswith(";"):
            if depends_on_program:
                return None  # In `test -f env && . env; exec B`, B starts with or without `env`.
            follows_program = False
    return start + final_list["prefix"]


def build_popen_args(
    root: Root, name: str, script: Sequence[str], argv: Sequence[str]
) -> dict[str, Any]:
    """Return the `subprocess` arguments for a script that runs `argv` like a service's hooks.

    The command gets the service's user, environment and view of the host, although the supervisor
    does not start it. Raise NotFoundError if the service is not loaded.
    """
    spec_table = read_table(root.sup / "specs" / f"{validate_service_name(name)}.spec")
    running_record = read_table(root.sup / "running" / f"{name}.toml")
    ident = ident_of(running_record.get("release")) or ident_of(spec_table.get("ident"))
    if not spec_table or ident is None:
        raise NotFoundError(f"service {name}", "is not loaded", next="stead svc status")
    tree = InstalledTree(root)
    package = tree.get(ident)
    spec = ServiceSpec.parse(dumps(spec_table), thing=f"spec of {name}")
    account = choose_account(root, spec, package, can_switch=can_switch_user())
    image_view = build_image_view(root, spec, package, account)
    if (spec.isolate or image_view) and account.uid == NOBODY:
        raise NotFoundError(f"service {name}", "has no user yet", next=f"stead why {name}")
    base_env = clean_environment(os.environ, account, extra_names=("TERM",))
    role_env = build_role_environment(spec.aws_role, root.service(name))
    view = image_view.hook_view if image_view else build_private_view(root, spec, package, account)
    if view:
        view.create_directories(account)
    command, account, env = wrap_command(
        image_view or view or build_data_mount(root, spec, package),
        [*script, *([RUN_IMAGE, "--exec"] if image_view else []), *argv],
        account,
        {**base_env, **tree.environment(package, base_env), **role_env},
    )
    return {"args": command, "env": env, "cwd": root.service(name), **account.get_popen_arguments()}
