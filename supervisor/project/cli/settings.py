"""`stead set`: the variables and secrets of a project."""

from __future__ import annotations

from collections.abc import Mapping
from getpass import getpass

from hart.cli import declare
from hart.cli.console import show_answer, show_rows, warn
from hart.cli.given_file import given_bytes
from hart.cli.options import json_option
from hart.config.secret_names import generated
from hart.errors import InputError, NotFoundError, ServiceError, UsageError
from hart.limits import SECRET_MAX, TOML_MAX
from hart.spelling import did_you_mean
from hart.text import decode_text, secret_text
from supervisor import clock
from supervisor.project import variables
from supervisor.project.cli.operate import connected
from supervisor.project.cli.options import env_option, stands_for
from supervisor.project.hosts import Host, Hosts, each
from supervisor.project.ssh import on_terminal
from supervisor.project.steps import application, settings


@declare.command("set")
@declare.argument("assignments", nargs=-1, metavar="[KEY=VALUE | KEY]...")
@declare.option("--from", "file", metavar="FILE|-", help="Lines of KEY=VALUE, as in a file .env; all are stored as secrets.")
@declare.option("--generate", is_flag=True, help="Give each KEY without a value a random one.")
@declare.option("--unset", multiple=True, metavar="KEY", help="Remove it; may be repeated.")
@env_option
@json_option
def set_values(
    assignments: tuple[str, ...], file: str | None, unset: tuple[str, ...], environment: str, *, generate: bool, as_json: bool
) -> None:
    """Change variables of the application, and roll the change out. Without arguments, show them.

    A KEY alone is a secret: it is asked for, or read from standard input, and stored encrypted. It stands for `stead config apply` on a
    host.

    \b
    Examples:
      stead set MAIL_FROM=shop@example.org
      stead set STRIPE_KEY
      stead set --from .env.production
    """
    plain, hidden, asked = variables.sorted_out(assignments)
    for key in hidden:
        warn(f"{key} is stored as a secret, but your shell remembers it; next time type only its name")
    if file is not None:
        hidden |= variables.from_file(decode_text(given_bytes(file, limit=TOML_MAX), thing=file), file)
        if hidden.pop("env.PORT", None):
            warn("PORT is left out: it follows the key `port`")
    if len(asked) + (file == "-") > 1 and not generate and not on_terminal():
        raise UsageError("standard input", "has the value of one secret only", next="stead set --from FILE")
    hidden |= {key: generated(key) if generate else read_secret(key) for key in asked}
    with connected(environment, "stead config apply GROUP KEY=VALUE") as hosts:
        if not (plain or hidden or unset):
            show(hosts, as_json=as_json)
            return
        hosts.lock("set")
        each(hosts.wanted, Host.read_ring)
        application.await_rollout(hosts)
        present = [key for key, _ in variables.shown(settings.applied(hosts.data_host, hosts.project.group))]
        for name in unset:
            if not any(f"{key}.".startswith(f"{name.removeprefix('env.')}.") for key in present):
                raise NotFoundError(name, f"is not set{did_you_mean(name, present)}", next=hosts.project.command("set"))
        change(hosts, plain, hidden, [variables.key_of(name) for name in unset])
        names = [key.removeprefix("env.") for key in (*plain, *hidden, *unset)]
        when = f"runs with the change of {', '.join(names)}" if hosts.running else f"gets {', '.join(names)} when it is deployed"
        show_answer({"changed": names}, f"{hosts.project.service} {when}", as_json=as_json)


def read_secret(key: str, otherwise: str = "to remove it: stead set --unset KEY") -> str:
    data = getpass(f"{key.removeprefix('env.')} (not shown): ").encode() if on_terminal() else given_bytes("-", limit=SECRET_MAX)
    if not data.strip(b"\r\n"):
        raise UsageError(f"the value of {key.removeprefix('env.')}", "is empty", next=otherwise)
    return secret_text(data, "secret")


def change(hosts: Hosts, plain: Mapping[str, str], hidden: Mapping[str, str], unset: list[str]) -> None:
    """All in one rollout, so that one rollback takes it back. A secret gets a new name: the former value stays for that."""
    host, group = hosts.running[0] if hosts.running else hosts.wanted[0], hosts.project.group
    stands_for(["config", "apply", group], host.label)
    names = {key: f"{key}.v{round(clock.wall() * 1000)}" for key in hidden}
    settings.store_secrets(hosts, host, {names[key]: value for key, value in hidden.items()})
    references = {key: {"secret": f"ring:{group}/{name}"} for key, name in names.items()}
    try:
        with application.explained(hosts):
            table = variables.nested({**plain, **references})
            options = [*(f"--unset={key}" for key in unset), *application.pace(hosts)]
            settings.apply(hosts, host, group, table, *options, told=application.progress(hosts, options))
    except (InputError, ServiceError):
        settings.forget(host, group, set(names.values()) - variables.referred(settings.applied(host, group)))
        raise
    if hidden:
        settings.forget(host, group, variables.unused(host.secret_readers(group), settings.applied(host, group)))


def show(hosts: Hosts, *, as_json: bool) -> None:
    host = hosts.running[0] if hosts.running else hosts.wanted[0]
    stands_for(["config", "show", hosts.project.service], host.label)
    rows = [{"key": key, "value": value} for key, value in variables.shown(settings.applied(host, hosts.project.group))]
    show_rows(rows, ("key", "value"), as_json=as_json, empty=f"nothing is set; next: {hosts.project.command('set')} KEY=VALUE")
