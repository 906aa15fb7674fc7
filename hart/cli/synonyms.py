"""Suggestions for unknown commands: synonyms first, then similar spelling. Pure.

Rules: the tables map words of other tools (systemctl, docker, kubectl, apt, git) to Stead's commands. A command that affects other hosts
(`FAR`) is suggested by spelling only for a typing error of one or two letters.
"""

from __future__ import annotations

from collections.abc import Collection
from difflib import SequenceMatcher, get_close_matches
from typing import Final

MEANT: Final = {  # command: its synonyms in the same group
    "pkg build": "make compile create",
    "pkg install": "add get update upgrade",
    "pkg upload": "push publish",
    "pkg demote": "unpromote withdraw",
    "pkg channels": "channel",
    "pkg search": "find lookup",
    "pkg releases": "versions",
    "channel revert": "undo rollback",
    "channel history": "log changes",
    "pkg where": "hosts running runs used-by",
    "pkg uninstall": "remove rm del erase purge clean",
    "pkg list": "ls installed status ps",
    "pkg path": "which dir location",
    "pkg env": "environment",
    "pkg exec": "run shell",
    "pkg dependencies": "deps depends requires tree",
    "pkg info": "show inspect describe metadata get-info",
    "pkg hash": "checksum sum digest",
    "pkg verify": "check validate",
    "pkg audit": "scan vulnerabilities cve vulns osv",
    "pkg evidence show": "list ls info print get",
    "pkg evidence verify": "check validate",
    "pkg provides": "owns whatprovides contains",
    "pipeline show": "status list ls get info describe releases",
    "plan init": "new create generate",
    "plan check": "lint validate",
    "plan render": "template show",
    "plan test": "verify converge kitchen spec",
    "origin create": "new add register",
    "origin info": "show status describe list ls",
    "origin key generate": "create new make",
    "origin key import": "add load",
    "origin key export": "show print get",
    "origin key list": "ls status",
    "origin key upload": "push publish",
    "origin key download": "fetch pull",
    "depot serve": "start run up",
    "depot token create": "generate new add issue make",
    "depot token list": "ls show status",
    "depot token revoke": "delete remove rm del disable",
    "depot account list": "ls show status",
    "depot account disable": "delete remove rm del block lock revoke",
    "depot account enable": "unblock unlock restore",
    "depot verify": "check fsck status doctor",
    "sup run": "start up launch",
    "sup status": "info show ps list ls state",
    "sup upgrade": "update replace",
    "sup term": "stop shutdown kill down halt quit exit terminate end",
    "sup unit": "systemd service install enable",
    "svc load": "add create new install enable register deploy",
    "svc unload": "rm remove delete del uninstall disable forget",
    "svc start": "up resume",
    "svc stop": "down halt kill pause term",
    "svc restart": "bounce cycle reload",
    "svc run-once": "run once job trigger",
    "svc status": "list ls ps show info describe get state health check",
    "svc logs": "log tail output journal",
    "lease status": "list ls show info leader get",
    "lease electorate": "electors voters members",
    "lease step-down": "stepdown resign abdicate",
    "lease promote": "elect transfer",
    "lease pin": "unpin lock",
    "deploy status": "list ls show ps info get describe state",
    "deploy start": "run create new begin rollout",
    "deploy history": "log logs past",
    "deploy pause": "suspend stop",
    "deploy resume": "continue proceed unpause",
    "deploy abort": "cancel kill",
    "deploy rollback": "undo revert back",
    "deploy restore": "rewind recover",
    "deploy skip": "ignore",
    "deploy retry": "again rerun",
    "deploy freeze": "lock",
    "deploy unfreeze": "thaw unlock",
    "ring key generate": "create new make",
    "ring key import": "load",
    "ring key export": "show print get",
    "ring key list": "ls status",
    "ring key use": "activate switch",
    "ring key remove": "delete rm del revoke",
    "ring status": "info show state health",
    "ring members": "list ls nodes peers hosts ps",
    "ring records": "rumors facts data",
    "ring join": "connect",
    "ring depart": "leave kick quit forget",
    "config apply": "set edit update change put patch",
    "config show": "get view cat print status list ls",
    "config history": "log versions",
    "config diff": "compare",
    "config revert": "rollback undo restore",
    "certificate authority": "issuer acme ca letsencrypt",
    "certificate add": "create new request issue get obtain import upload certonly",
    "certificate list": "ls show status certificates",
    "certificate renew": "refresh update retry",
    "certificate remove": "rm delete del revoke",
    "file upload": "add put push send create",
    "file list": "ls show status",
    "file remove": "rm delete del",
}
TOP: Final = {  # command: its synonyms without a group, the most likely command first
    "svc status": "ps ls list services health state top",
    "svc logs": "log tail journalctl",
    "svc restart": "restart reload",
    "svc start": "start",
    "svc stop": "stop kill",
    "logs": "log",
    "why": "explain reason describe journal",
    "events": "timeline",
    "incident list": "incidents alerts alert",
    "incident silence": "silence mute",
    "doctor": "diagnose check",
    "figures": "stats metrics usage",
    "rehearse": "simulate dry-run",
    "ring members": "members nodes peers hosts",
    "pkg uninstall": "uninstall remove rm delete",
    "svc unload": "unload remove rm delete",
    "pkg install": "install add get",
    "pkg info": "info inspect",
    "plan init": "init new create",
    "sup run": "daemon",
    "config show": "get show",
    "config diff": "diff",
    "up": "setup launch redeploy",
    "set": "env secret secrets",
    "run": "shell console",
    "--version": "version",
    "--help": "help",
}
GROUPS: Final = {
    "svc": "service services svcs unit systemctl",
    "pkg": "package packages pkgs",
    "sup": "supervisor",
    "config": "configuration cfg configure",
    "deploy": "deployment deployments rollout change changes release",
    "origin key": "key keys",
    "depot token": "token tokens",
    "depot account": "account accounts user users",
    "ring": "gossip cluster",
    "lease": "leader election",
    "file": "files",
    "plan": "plans",
    "pipeline": "pipelines",
    "origin": "origins",
}
ANSWERS: Final = {  # advice where no single command does the same
    "depot stop": "it runs in the foreground: stop its process or systemd unit",
    "depot restart": "it runs in the foreground: restart its process or systemd unit",
    "pkg sbom": "`stead pkg evidence show IDENT --document sbom` prints it",
    "svc upgrade": "`stead deploy start GROUP` rolls out a release; `stead svc load --force IDENT` changes this host alone",
}
FAR: Final = frozenset(  # commands that affect other hosts
    {
        *("pkg yank", "pkg deprecate", "pkg visibility", "pkg delete", "pkg prune", "channel promote", "channel revert", "channel protect"),
        *("channel delete", "up", "down", "rollback", "restore", "set", "host add", "host remove", "deployer remove"),
        *("pkg upload", "pkg promote", "pkg demote", "origin create", "origin key upload", "depot token create", "depot token revoke"),
        *("depot account disable", "depot account enable"),
        *("lease electorate", "lease step-down", "lease promote", "lease pin", "ring depart", "ring key add", "ring key use"),
        *("ring key remove", "config apply", "config revert", "file upload", "file remove"),
        *("deploy start", "deploy pause", "deploy resume", "deploy abort", "deploy skip", "deploy retry", "deploy rollback"),
        *("deploy freeze", "deploy unfreeze", "deploy hold", "deploy lift", "deploy restore"),
    }
)
CHOICES: Final = 3  # suggestions in one message
TYPING_ERROR: Final = 0.78  # minimum similarity, of 1: `abrot` is `abort`, and `list` is not `lift`


def by_meaning(path: str, args: list[str], known: Collection[str]) -> list[str]:
    """The commands for a synonym in the group `path`; `known`: all commands."""
    word = args[0].casefold()
    if path:
        return [ours for ours, words in MEANT.items() if ours.rpartition(" ")[0] == path and word in words.split()]
    for group, words in GROUPS.items():
        if word in words.split():
            if len(args) == 1:
                return [group]
            below = f"{group} {args[1]}"
            return [below] if below in known else by_meaning(group, args[1:], known) or [group]
    return [ours for ours, words in TOP.items() if word in words.split()]


def by_spelling(path: str, typed: str, known: Collection[str]) -> list[str]:
    """The command of a group with the most similar name or synonym; one of `FAR` only for a typing error.

    Without a group: the commands of all groups except `FAR`."""
    table = MEANT if path else TOP
    own = [ours for ours in known if (ours.rpartition(" ")[0] == path if path else ours not in FAR)]
    pool = {word: ours for ours, words in table.items() if not path or ours.rpartition(" ")[0] == path for word in words.split()}
    pool |= {ours.rpartition(" ")[2]: ours for ours in reversed(own)}
    for near in get_close_matches(typed.casefold(), pool):
        if pool[near] not in FAR or SequenceMatcher(None, typed.casefold(), near).ratio() >= TYPING_ERROR:
            return [pool[near]]
    return []


def elsewhere(path: str, word: str, known: Collection[str]) -> list[str]:
    """Commands of other groups with this name, those below `path` first; none if there are more than CHOICES.

    Those of `FAR` only if the word has no other meaning."""
    named = [command for command in known if command.rpartition(" ")[2] == word]
    found = [command for command in named if path and command.startswith(f"{path} ")] or named
    common = any(word in words.split() for words in TOP.values())
    found = [command for command in found if command not in FAR] or ([] if common else found)
    return found if len(found) <= CHOICES else []
