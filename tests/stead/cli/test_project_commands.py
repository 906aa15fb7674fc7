"""Tests of forwarding commands such as `stead events` to the hosts of the current project.

A forwarded command is parsed into its arguments, the target host and the environment.
"""

import pytest

from stead.cli import index
from stead.cli.project_commands import (
    FORWARDED,
    FORWARDED_TO_NAMED_HOST,
    parse_project_command,
)


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("events --since 2h", ("events --since 2h", "", "")),
        ("incident list --env staging", ("incident list", "", "staging")),
        ("--on web1 why shop --env=staging -n 5", ("why shop -n 5", "web1", "staging")),
        ("--on web1 svc restart shop", ("svc restart shop", "web1", "")),
        ("rollout skip shop.default web2", ("rollout skip shop.default web2", "", "")),
        ("--on web1 svc run-once shop", ("svc run-once shop", "web1", "")),
        # None means that the command is not forwarded. A restart needs a host from --on.
        ("svc restart shop", None),
        ("--on web1 config apply shop.default local.toml", None),
        ("--on all why", None),
        ("--on https://web1:9631 why", None),
        ("why --root=/srv/hab", None),
        ("events --help", None),
        ("up --env staging", None),
        ("--on", None),
    ],
)
def test_command_is_forwarded_only_if_it_is_clearly_meant_for_project_hosts(line, expected):
    command = parse_project_command(line.split(), {}, has_local_supervisor=False)
    if expected is None:
        assert command is None
    else:
        args, host, environment = command
        assert (" ".join(args), host, environment) == expected


@pytest.mark.parametrize(
    ("args", "environ", "has_local_supervisor"),
    [
        (["why"], {}, True),
        (["--on", "web1", "svc", "restart", "shop"], {}, True),
        (["why"], {"STEAD_ROOT": "/srv/hab"}, False),
        (["--on", "web1", "why"], {"STEAD_SUP_TOKEN": "token"}, False),
    ],
)
def test_another_supervisor_takes_precedence_unless_an_environment_is_named(
    args, environ, has_local_supervisor
):
    assert not parse_project_command(args, environ, has_local_supervisor=has_local_supervisor)
    args_with_env = [*args, "--env=production"]
    assert parse_project_command(args_with_env, environ, has_local_supervisor=has_local_supervisor)


@pytest.mark.parametrize("path", [*FORWARDED, *FORWARDED_TO_NAMED_HOST])
def test_forwarded_commands_do_not_define_env_option(path):
    names = [name for name in index.VERBS if f"{name} ".startswith(f"{path} ")]
    assert names
    for name in names:
        options = {option for param in index.load(name).params for option in param.opts}
        assert not options & {"-e", "--env"}
