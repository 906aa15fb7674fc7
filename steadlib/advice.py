"""Find the commands in a piece of advice, so that each can be given an environment.

Advice is written for a fleet file. `adapt_for_project` turns it into advice for a project.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterable
from typing import Final

# This matches the start of a suggested command, unless it has a selector or is for a host's shell.
HINT: Final = re.compile(
    r"(?<![\w/.@=-])(?<!sudo )(?<!-u )(?<!on that host: )(?<!on each host: )stead "
    r"(?=(?:--on \S+ )?(?P<words>[a-z][a-z -]*))"
)
APPLY_COMMAND: Final = r"stead apply(?: fleet\.toml)?(?: --retry)?(?: --rebuild [\w-]+)*"
# The phrases of a fleet's advice, each with its counterpart for a project. SERVICE stands for the
# project's application. A phrase is replaced before the ones below it.
PROJECT_PHRASES: Final = (
    (
        r"replace it in \[hosts\] and run stead apply",
        "remove it from DNS and from the project: stead host remove HOST",
    ),
    (r"as another user, run stead apply", "as another user, deploy a change: stead apply"),
    (
        r"; to build it again: stead apply fleet\.toml --rebuild [\w-]+",
        "; next: stead up --refresh",
    ),
    # Advice to work on fleet.toml stays, because a fleet continues that project.
    (rf"(?<!fleet\.toml, and run ){APPLY_COMMAND}", "stead up"),
    (
        r"correct the file and apply it, or (?:try again|repeat the command with --retry)",
        "correct the project, and deploy again",
    ),
    (r"; or to deploy without them, add --rebuild SERVICE", ""),
    (r"and use --rebuild SERVICE", "and run stead up"),
    (r"remove its limits from \[service\.SERVICE\]", "remove memory and cpu from stead.toml"),
    (r"give it a role with one host", "use one host"),
    (r'set shared-data = "/MOUNT/POINT" if its hosts share storage such as NFS, or ', ""),
    (r"name one that can, as in builder = \S+ in \[fleet\]", "stead up --builder USER@HOST"),
    (
        r"start the host, which then converges by itself, or remove it from the file",
        "start the host, or remove it: stead host remove HOST",
    ),
    (r"update your copy of the fleet file, and apply it again", "git pull, and run stead up"),
    (r"\bapply (?:the file |it )?again", "run stead up"),
    (r"stead fleet status(?: --check)?", "stead status"),
    (r"stead fleet (releases|logs|password|maintenance|deployer|open)\b", r"stead \1"),
    (r"stead rollout rollback SERVICE\.default", "stead rollback"),
    (r"stead logs SERVICE(?![\w-])(?!\.\w)", "stead logs"),
    (r"stead logs web-server(?![\w-])", "stead logs --web-server"),
    (r"stead logs (SERVICE-[\w-]+)", r"stead --on HOST svc logs \1"),
    (r"(stead (?:backup|restore|password|maintenance o(?:n|ff)))(?: --service [\w-]+)+", r"\1"),
    (r", or add --force to keep data with which the application fails", ""),
    (r'\bin \[config\."SERVICE\.default"\.env\]', "with stead set"),
    (r"\b(in|to|from) \[(?:fleet|hosts|service\.SERVICE)\]", r"\1 stead.toml"),
)
# A command that reaches a project from its directory, up to the place for `--env`.
PROJECT_COMMAND: Final = (
    r"(?<![\w/.@=-])(?<!sudo )(?<!on that host: )(?<!on each host: )stead (?:--on \S+ )?"
    r"(?>up|down|status|logs(?: --web-server)?|run|open|set|unset|releases|rollback|backup|restore"
    r"|notify|password|maintenance o(?:n|ff)|deployer (?:list|remove)|host (?:add|remove|reboot)"
    r"|events|incident list|metrics|why|doctor|ring members|config history|certificate list"
    r"|database tunnel|rollout (?:status|history|skip|resume)"
    r"|svc (?:status|logs|start|restart|run-once|stop-job|accept-data))(?![\w-])"
    r"(?: SERVICE(?:[.-]\w+)*)?+(?![^;,`\n]* --env )"
)


# A remedy that ends with one command, which a program can then run.
REMEDY: Final = re.compile(r"(?:(?P<advice>.*): )?(?P<command>stead [^;,:`]+|ssh -t \S+ '.*')")


def split_remedy(remedy: str) -> tuple[str, str]:
    """Return the advice of a remedy, and the command with which it ends, or ""."""
    parts = REMEDY.fullmatch(remedy)
    return (parts["advice"] or "", parts["command"]) if parts else (remedy, "")


def add_environment(advice: str, selector: str) -> str:
    """Return advice whose commands reach the fleet that `selector` names, if there is one.

    This uses the variable, because the commands that act on one machine refuse the option.
    """
    if not selector:
        return advice
    return HINT.sub(lambda _: f"STEAD_ENV={shlex.quote(selector)} stead ", advice)


def adapt_for_project(
    advice: str, service: str, environment: str, entries: Iterable[str] = ()
) -> str:
    """Return a fleet's advice with the commands and the file of a project.

    `service` is the project's application, and `environment` is "" for production. `entries`
    are its hosts, where an @ marks an SSH alias. Adapting the result again changes nothing.
    """
    for alias in (entry[1:] for entry in entries if entry.startswith("@")):
        advice = re.sub(rf"(?<![\w.-])@(?={re.escape(alias)}(?![\w/-]))", "", advice)
    name = re.escape(service)
    for phrase, replacement in PROJECT_PHRASES:
        advice = re.sub(phrase.replace("SERVICE", name), replacement, advice)
    if not environment:
        return advice
    option = f" --env {shlex.quote(environment)}"
    return re.sub(PROJECT_COMMAND.replace("SERVICE", name), lambda hint: hint[0] + option, advice)
