"""Tests that sensitive configuration values never reach users without the `administer` role.

A value is sensitive unless a schema declares it harmless. The test plants values that contain
"planted" and searches for them in command responses, the HTTP API, web pages, notifications and
world-readable files on two hosts. Values with "planted-m" are also marked secret in a schema.

Commands, API routes and pages are discovered from Stead's own tables and links, so new ones are
covered automatically.
"""

from __future__ import annotations

import html
import json
import re
import secrets
import stat
import urllib.error
import urllib.parse
import urllib.request
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, suppress
from http.cookiejar import CookieJar
from itertools import product
from pathlib import Path
from typing import Any

import pytest

from hart.keys.cache import KeyCache, generate_ring_key
from hart.root import Root
from steadlib.errors import SteadError
from steadlib.messages import to_plain
from supervisor.api.commands.table import list_required_roles
from supervisor.base.control import client
from supervisor.base.control.messages import OperatorRole
from supervisor.features.gateway.paths import list_routes
from supervisor.model.messages.logs import LogQuery
from tests.support.ring.queries import EPHEMERAL_PORTS, get_ring_status, read_journal_entries
from tests.support.supervisor.real_supervisor import (
    DEFAULT_TOML,
    RUN,
    SERVICE_TOML,
    RealSupervisor,
    install_package,
    run_supervisor,
)

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]

PLANTED = re.compile(r".{0,60}planted.{0,20}", re.IGNORECASE)
MARKED = re.compile(r".{0,60}planted-m.{0,20}", re.IGNORECASE)
SPECIAL = "é\"<&\\' %"  # JSON, HTML, URLs and shells each escape these differently.
VALUES = {
    "password": f"planted-m{SPECIAL}password",
    "url": f"postgres://planted{SPECIAL}@db/",
    "env": {"PASS": f"planted{SPECIAL}pass"},
}
VALUES["users"] = [{"name": f"planted{SPECIAL}name", "token": f"planted-m{SPECIAL}token"}]
SCHEMA = {
    "additionalProperties": True,
    "properties": {
        **{name: {} for name in ("word", "crash", "python", "stubborn")},
        "port": {"type": "integer"},
        "password": {"type": "string", "secret": True},
        "env": {"type": "object", "additionalProperties": {"type": "string", "pattern": "^[^!]*$"}},
        "users": {
            "type": "array",
            "items": {
                "type": "object",
                "additionalProperties": True,
                "properties": {"token": {"secret": True}},
            },
        },
    },
}
PRINT_VALUES = "".join(
    f"printf 'cannot reach %s\\n' {{{{sh {form}}}}} >&2\n"
    for key in (
        "cfg.password",
        "cfg.url",
        "cfg.env.PASS",
        "cfg.users.[0].token",
        "cfg.users.[0].name",
    )
    for form in (key, f"(toJson {key})")
)
FAILING_CHECK = f"#!/bin/sh\n{PRINT_VALUES}exit 2\n"
# This template helper quotes its argument in its error message.
QUOTING_TEMPLATE = "{{#if cfg.library}}{{pkgPathFor cfg.library}}{{/if}}\n"
EXPORTS = "http=port\npassword=password\nurl=url\nenv=env\nusers=users\n"
SERVICES = ("marked", "plain", "sick", "broken", "job")
OPTIONS: dict[str, dict[str, Any]] = {"plain": {"strategy": "rolling"}, "job": {"every": "7d"}}


def install_service(root: Root, name: str, **overrides: str) -> None:
    package_files = {
        "hooks/run": RUN.replace("exec", f"{PRINT_VALUES}exec", 1),
        "config/path": QUOTING_TEMPLATE,
        "default.toml": f'{DEFAULT_TOML}library = ""\n',
        **overrides,
    }
    install_package(
        root, f"t/{name}/1.0/20260101000000", files=package_files, metafiles={"EXPORTS": EXPORTS}
    )


class Ring:
    """A cluster in which `h1` runs the services and `h2` does not have their packages."""

    def __init__(self, h1: RealSupervisor, h2: RealSupervisor, notifications: Path) -> None:
        self.hosts, self.notifications = {"h1": h1, "h2": h2}, notifications
        self.tokens = {
            role: h1.send_command("sup token create", name=str(role), role=str(role))["token"]
            for role in OperatorRole
        }

    def gateway(self, name: str) -> str:
        messages = [
            line["because"]
            for line in read_journal_entries(self.hosts[name])
            if line["because"].startswith("listening on ")
        ]
        return str(messages[-1]).removeprefix("listening on ")


@pytest.fixture
def ring(tmp_path: Path) -> Iterator[Ring]:
    """Yield a cluster after every kind of event that makes Stead quote a service.

    These are log output, failures, rejected configurations and a rolled-back rollout.
    """
    key, notifications, program = (
        generate_ring_key("prod", "20260101000000"),
        tmp_path / "told",
        tmp_path / "tell",
    )
    program.write_text(f"#!/bin/sh\ncat >> {notifications}\n")
    program.chmod(0o700)
    for name in ("h1", "h2"):
        KeyCache(Root(tmp_path / name).keys).store(key)
    root = Root(tmp_path / "h1")
    install_service(root, "marked", **{"config.schema.json": json.dumps(SCHEMA)})
    install_service(root, "plain")
    install_service(
        root,
        "sick",
        **{
            "hooks/health-check": FAILING_CHECK,
            "service.toml": f"{SERVICE_TOML}[health]\ninterval_s = 0.2\n",
        },
    )
    install_service(root, "broken", **{"hooks/init": FAILING_CHECK})
    install_service(
        root, "job", **{"hooks/run": f"#!/bin/sh\n{PRINT_VALUES}exit 3\n", "service.toml": ""}
    )
    options = (*EPHEMERAL_PORTS, "--no-mdns", f"--notify=exec:{program}")
    with ExitStack() as stack:
        h1 = stack.enter_context(run_supervisor(root, *options, "--hostname=h1"))
        h2 = stack.enter_context(
            run_supervisor(Root(tmp_path / "h2"), *options, "--hostname=h2", "--json-logs")
        )
        h2.send_command("ring join", addresses=[get_ring_status(h1)["address"]])
        h1.until("both are alive", lambda: get_ring_status(h1)["counts"]["alive"] == 2)
        cluster = Ring(h1, h2, notifications)
        for name in SERVICES:
            h1.send_command(
                "config apply",
                group=f"{name}.default",
                body=to_toml(VALUES | {"port": 8080}),
                wait_s=0,
            )
            h1.load(f"t/{name}", wait_s=0, **OPTIONS.get(name, {}))
        h1.until_listed("marked", "ready")
        h1.until_listed("plain", "ready")
        h1.until("sick is unhealthy", lambda: h1.service_status("sick")["health"] == "unhealthy")
        h1.until("broken keeps failing", lambda: h1.service_status("broken")["failures"] > 3)
        refused: dict[str, dict[str, Any]] = {
            "marked": {"env": {"PORT": "planted!"}},
            "sick": {"library": "planted/library"},
        }
        for name, values in refused.items():
            h2.send_command("config apply", group=f"{name}.default", body=to_toml(values), wait_s=0)
            h1.until(
                "the configuration is rejected",
                lambda name=name: (
                    "was not applied" in str(h1.send_command("config show", target=name)["refused"])
                ),
            )
        with suppress(SteadError):
            h1.send_command(
                "deploy start", group="plain.default", body=to_toml({"crash": True}), wait_s=60
            )
        h1.until(
            "h1 has sent the notifications",
            lambda: (
                notifications.exists()
                and "rolled back" in notifications.read_text()
                and "group down" in notifications.read_text()
            ),
        )
        h2.until(
            "all tokens are replicated",
            lambda: len(h2.send_command("sup token list")) == len(OperatorRole),
        )
        yield cluster


def to_toml(values: dict[str, Any]) -> bytes:
    return "".join(f"{key} = {to_inline(value)}\n" for key, value in values.items()).encode()


def to_inline(value: Any) -> str:
    if isinstance(value, dict):
        return f"{{{', '.join(f'{key} = {to_inline(inner)}' for key, inner in value.items())}}}"
    return (
        f"[{', '.join(map(to_inline, value))}]"
        if isinstance(value, list)
        else json.dumps(value, ensure_ascii=False)
    )


# --- Readers: each yields (description, text) for everything that it can read.

Readings = Iterator[tuple[str, str]]


def read_commands(ring: Ring, role: OperatorRole, minimum_role: OperatorRole) -> Readings:
    """Yield the responses to every command with the given minimum role, per service and host."""
    succeeded, command_names = (
        set[str](),
        [name for name, needed in list_required_roles().items() if needed is minimum_role],
    )
    for command in command_names:
        for host, name in product(ring.hosts, SERVICES):
            for variant in list_variants(command, name):
                text, is_success = send_command(
                    ring, role, command, on=host, **(build_fields(host, name) | variant)
                )
                yield f"{role}: {command} {variant or ''} of {name} on {host}", text
                if is_success:
                    succeeded.add(command)
    unread = (
        {
            command_name
            for command_name in command_names
            if list_required_roles()[command_name] is OperatorRole.VIEW
        }
        - succeeded
        - NOTHING_TO_READ
    )
    assert unread == set(), "these commands always failed; add their fields to `build_fields`"


# These commands need a depot, a certificate authority, a running restore or a project.
# tests/stead/cli/project/test_variables_and_history.py reads a project's history.
NOTHING_TO_READ = {
    "deploy rehearse",
    "certificate root",
    "deploy restore status",
    "project history",
}


def build_fields(host: str, name: str) -> dict[str, Any]:
    """Return a superset of the request fields that the commands require."""
    group, ident = f"{name}.default", f"t/{name}"
    target = {
        "host": host,
        "member": host,
        "name": name,
        "group": group,
        "service": name,
        "members": [],
        "package": ident,
        "ident": "",
        "prefix": "",
        "file": "f",
    }
    body = {
        "body": b'word = "second"\n',
        "data": b"x",
        "key": "url",
        "version": 1,
        "versions": [],
        "values": True,
    }
    return target | body | {"id": secrets.token_hex(16), "wait_s": 0, "timeout_s": 5, "for_s": 60}


def list_variants(command: str, name: str) -> list[dict[str, Any]]:
    """Return the variants of request fields with which to send a command."""
    match command:
        case "config show":
            return [
                {"target": target, "why": "url"}
                for target in (name, f"{name}.default", f"t/{name}")
            ]
        case "deploy restore difference":
            return [{"at": ago, "groups": f"{name}.default"} for ago in ("1s", "1h")]
        case "fleet outcome":
            return [{"revision": 0, "wait_s": 1}]
        case "logs":
            return [
                {"query": to_plain(LogQuery(hook=hook, every=hook is None))}
                for hook in (None, "init")
            ]
        case "config apply":
            return [
                {"version": None, "dry_run": dry, "body": body}
                for dry in (True, False)
                for body in (b"port = 'x'", b"port = 1")
            ]
        case _:
            return [{}]


def send_command(
    ring: Ring, role: OperatorRole, command: str, *, on: str, **request_fields: Any
) -> tuple[str, bool]:
    """Send a command. Return all of its output, including progress, and whether it succeeded."""
    call = {
        "token": ring.tokens[role],
        "on": on,
        "id": secrets.token_hex(16),
        "request": {"command": command, **request_fields},
    }
    output = list[Any]()
    try:
        output.append(
            client.send_raw(
                ring.hosts["h2"].settings.control_socket,
                {"command": "remote", "call": call},
                output.append,
                output.append,
            )
        )
    except SteadError as error:
        return to_text([*output, str(error), error.next, error.data]), False
    return to_text(output), True


def to_text(value: Any) -> str:
    """Convert a nested value to text, decoding any bytes."""
    if isinstance(value, bytes):
        return value.decode(errors="replace")
    if isinstance(value, dict):
        return " ".join(f"{key}: {to_text(inner)}" for key, inner in value.items())
    return " ".join(map(to_text, value)) if isinstance(value, (list, tuple)) else str(value)


def read_api(ring: Ring, role: OperatorRole | None) -> Readings:
    """Yield the response of every HTTP API route, with a token for `role` or without a token."""
    token = {"Authorization": f"Bearer {ring.tokens[role]}"} if role is not None else {}
    for host, route in product(ring.hosts, list_routes()):
        for name in SERVICES if "NAME" in route.path else ("",):
            parameters = {"NAME": name, "GROUP": "default", "ORG": "acme"}
            path = "/".join(
                parameters[part] if part.isupper() else part for part in route.path.split("/")
            )
            yield (
                f"{role}: GET {path} of {host}",
                fetch(urllib.request.build_opener(), ring.gateway(host) + path, token),
            )


def read_pages(ring: Ring, role: OperatorRole | None) -> Readings:
    """Crawl the web UI from the home page, and yield every page."""
    for host in ring.hosts:
        base, browser = (
            ring.gateway(host),
            urllib.request.build_opener(urllib.request.HTTPCookieProcessor(CookieJar())),
        )
        if role is not None:
            form = urllib.parse.urlencode({"token": ring.tokens[role], "next": "/"}).encode()
            assert "Sign out" in fetch(
                browser, f"{base}/sign-in", {"Origin": base, "Accept": "text/html"}, form
            )
        discovered = ["/"]
        for path in discovered:  # The list grows as links are discovered.
            text = fetch(browser, base + path, {"Accept": "text/html"})
            yield f"{role}: page {path} of {host}", text
            for link in re.findall(r'(?:href|hx-get|data-log)="([^"#]*)', text):
                link_path = urllib.parse.urljoin(base + path, html.unescape(link)).removeprefix(
                    base
                )
                if (
                    link_path.startswith("/")
                    and not link_path.startswith("/static/")
                    and link_path not in discovered
                ):
                    discovered.append(link_path)
        assert role is None or any("/services/marked" in path for path in discovered)


def fetch(
    browser: urllib.request.OpenerDirector,
    address: str,
    headers: dict[str, str],
    form: bytes | None = None,
) -> str:
    """Return a response's headers and body, or only the first chunk if it is a stream."""
    try:
        with browser.open(urllib.request.Request(address, form, headers), timeout=20) as response:
            is_stream = response.headers.get_content_type() == "text/event-stream"
            content = response.read1() if is_stream else response.read()
            return html.unescape(f"{response.headers}{content.decode()}")
    except urllib.error.HTTPError as error:
        with error:
            return html.unescape(error.read().decode())


def read_files(ring: Ring) -> Readings:
    """Yield notifications, supervisor output and all world-readable files."""
    yield "notifications", ring.notifications.read_text()
    for name, host in ring.hosts.items():
        yield f"output of {name}", host.log()
        directories = [host.root.path]
        for path in (path for directory in directories for path in directory.iterdir()):
            with suppress(FileNotFoundError):  # The supervisor may be replacing the file.
                mode = path.stat().st_mode
                if path.is_dir() and not path.is_symlink() and mode & stat.S_IXOTH:
                    directories.append(path)
                elif path.is_file() and mode & stat.S_IROTH:
                    yield f"file {path}", path.read_text(errors="replace")


# Administrators see service output unredacted.
LOGS = re.compile(r"logs|page /hosts/.*/services")
MARKED_ON_H1 = re.compile(r"marked.* h1$")  # Only h1 has the schema that marks the secrets.


def find_leaks(readers: Iterable[Readings], value: re.Pattern[str]) -> list[str]:
    return [
        f"{source}: {value.findall(text)[:3]}"
        for readings in readers
        for source, text in readings
        if value.search(text)
    ]


def test_sensitive_values_are_visible_only_to_administrators(ring: Ring) -> None:
    administer = OperatorRole.ADMINISTER
    # Administrators see the values, except for those that a schema marks as secret.
    for readings in (
        read_api(ring, administer),
        read_pages(ring, administer),
        read_commands(ring, administer, OperatorRole.VIEW),
    ):
        admin_readings = list(readings)
        assert find_leaks([iter(admin_readings)], PLANTED), (
            "administrators must see the values, or the search proves nothing"
        )
        assert (
            find_leaks(
                [
                    (
                        reading
                        for reading in admin_readings
                        if MARKED_ON_H1.search(reading[0]) and not LOGS.search(reading[0])
                    )
                ],
                MARKED,
            )
            == []
        )
    # Anonymous users, lower roles and world-readable files get no planted value at all.
    leaks = find_leaks([read_api(ring, None), read_pages(ring, None)], PLANTED)
    for role in (OperatorRole.VIEW, OperatorRole.OPERATE):
        leaks += find_leaks(
            [read_api(ring, role), read_pages(ring, role), read_commands(ring, role, role)], PLANTED
        )
    assert leaks + find_leaks([read_files(ring)], PLANTED) == []
