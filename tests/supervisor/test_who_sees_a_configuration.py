"""A value that no schema declares harmless reaches no reader without a right to secrets, whatever
the product answers, shows, sends or writes, on the host that has it and on every other one.

Commands, paths of the gateway and pages are taken from the product's own tables and links, so that
a new one is searched, too.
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
from supervisor.api.commands.table import REQUIRED_ROLES
from supervisor.api.gateway.paths import ROUTES
from supervisor.base.control import client
from supervisor.base.control.messages import OperatorRole
from supervisor.model.messages.logs import LogQuery
from tests.support.ring.queries import OWN_PORTS, journal, status
from tests.support.supervisor.real_supervisor import (
    DEFAULT,
    RUN,
    SERVICE_TOML,
    Supervised,
    lay_package,
    supervised,
)

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]

PLANTED = re.compile(r".{0,60}planted.{0,20}", re.IGNORECASE)
MARKED = re.compile(r".{0,60}planted-m.{0,20}", re.IGNORECASE)
ODD = "é\"<&\\' %"  # has another form in JSON, HTML, an address and a shell
VALUES = {
    "password": f"planted-m{ODD}password",
    "url": f"postgres://planted{ODD}@db/",
    "env": {"PASS": f"planted{ODD}pass"},
}
VALUES["users"] = [{"name": f"planted{ODD}name", "token": f"planted-m{ODD}token"}]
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
SAYS = "".join(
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
FAILING_CHECK = f"#!/bin/sh\n{SAYS}exit 2\n"
# the message of this helper quotes its argument
CHOOSY = "{{#if cfg.library}}{{pkgPathFor cfg.library}}{{/if}}\n"
EXPORTS = "http=port\npassword=password\nurl=url\nenv=env\nusers=users\n"
SERVICES = ("marked", "plain", "sick", "broken", "job")
OPTIONS: dict[str, dict[str, Any]] = {"plain": {"strategy": "rolling"}, "job": {"every": "7d"}}


def lay(root: Root, name: str, **files: str) -> None:
    own = {
        "hooks/run": RUN.replace("exec", f"{SAYS}exec", 1),
        "config/path": CHOOSY,
        "default.toml": f'{DEFAULT}library = ""\n',
        **files,
    }
    lay_package(root, f"t/{name}/1.0/20260101000000", files=own, metafiles={"EXPORTS": EXPORTS})


class Ring:
    """`h1` runs the services, and `h2` does not have their packages."""

    def __init__(self, h1: Supervised, h2: Supervised, told: Path) -> None:
        self.hosts, self.told = {"h1": h1, "h2": h2}, told
        self.tokens = {
            role: h1.ask("sup token create", name=str(role), role=str(role))["token"]
            for role in OperatorRole
        }

    def gateway(self, name: str) -> str:
        said = [
            line["because"]
            for line in journal(self.hosts[name])
            if line["because"].startswith("listening on ")
        ]
        return str(said[-1]).removeprefix("listening on ")


@pytest.fixture
def ring(tmp_path: Path) -> Iterator[Ring]:
    """After all that makes the product quote a service: outputs, failures, refused configurations
    and a rollout that went back.
    """
    key, told, program = (
        generate_ring_key("prod", "20260101000000"),
        tmp_path / "told",
        tmp_path / "tell",
    )
    program.write_text(f"#!/bin/sh\ncat >> {told}\n")
    program.chmod(0o700)
    for name in ("h1", "h2"):
        KeyCache(Root(tmp_path / name).keys).store(key)
    root = Root(tmp_path / "h1")
    lay(root, "marked", **{"config.schema.json": json.dumps(SCHEMA)})
    lay(root, "plain")
    lay(
        root,
        "sick",
        **{
            "hooks/health-check": FAILING_CHECK,
            "service.toml": f"{SERVICE_TOML}[health]\ninterval_s = 0.2\n",
        },
    )
    lay(root, "broken", **{"hooks/init": FAILING_CHECK})
    lay(root, "job", **{"hooks/run": f"#!/bin/sh\n{SAYS}exit 3\n", "service.toml": ""})
    options = (*OWN_PORTS, "--no-mdns", f"--notify=exec:{program}")
    with ExitStack() as stack:
        h1 = stack.enter_context(supervised(root, *options, "--hostname=h1"))
        h2 = stack.enter_context(
            supervised(Root(tmp_path / "h2"), *options, "--hostname=h2", "--json-logs")
        )
        h2.ask("ring join", addresses=[status(h1)["address"]])
        h1.until("both are alive", lambda: status(h1)["counts"]["alive"] == 2)
        made = Ring(h1, h2, told)
        for name in SERVICES:
            h1.ask(
                "config apply",
                group=f"{name}.default",
                body=toml(VALUES | {"port": 8080}),
                wait_s=0,
            )
            h1.load(f"t/{name}", wait_s=0, **OPTIONS.get(name, {}))
        h1.until_listed("marked", "ready")
        h1.until_listed("plain", "ready")
        h1.until("sick is unhealthy", lambda: h1.row("sick")["health"] == "unhealthy")
        h1.until("broken keeps failing", lambda: h1.row("broken")["failures"] > 3)
        refused: dict[str, dict[str, Any]] = {
            "marked": {"env": {"PORT": "planted!"}},
            "sick": {"library": "planted/library"},
        }
        for name, values in refused.items():
            h2.ask("config apply", group=f"{name}.default", body=toml(values), wait_s=0)
            h1.until(
                "it is refused",
                lambda name=name: (
                    "was not applied" in str(h1.ask("config show", target=name)["refused"])
                ),
            )
        with suppress(SteadError):
            h1.ask("deploy start", group="plain.default", body=toml({"crash": True}), wait_s=60)
        h1.until(
            "h1 has told of it",
            lambda: (
                told.exists()
                and "rolled back" in told.read_text()
                and "group down" in told.read_text()
            ),
        )
        h2.until("all tokens are there", lambda: len(h2.ask("sup token list")) == len(OperatorRole))
        yield made


def toml(values: dict[str, Any]) -> bytes:
    return "".join(f"{key} = {inline(value)}\n" for key, value in values.items()).encode()


def inline(value: Any) -> str:
    if isinstance(value, dict):
        return f"{{{', '.join(f'{key} = {inline(inner)}' for key, inner in value.items())}}}"
    return (
        f"[{', '.join(map(inline, value))}]"
        if isinstance(value, list)
        else json.dumps(value, ensure_ascii=False)
    )


# --- the readers: each yields what it reads, with a name for it

Seen = Iterator[tuple[str, str]]


def commands(ring: Ring, role: OperatorRole, least: OperatorRole) -> Seen:
    """The answers to all commands that need the role `least`, for each service and on each host."""
    answered, asked = (
        set[str](),
        [name for name, needed in REQUIRED_ROLES.items() if needed is least],
    )
    for command in asked:
        for host, name in product(ring.hosts, SERVICES):
            for form in forms(command, name):
                heard, is_answer = answer(
                    ring, role, command, on=host, **(fields(host, name) | form)
                )
                yield f"{role}: {command} {form or ''} of {name} on {host}", heard
                if is_answer:
                    answered.add(command)
    unread = (
        {each for each in asked if REQUIRED_ROLES[each] is OperatorRole.VIEW}
        - answered
        - NOTHING_TO_READ
    )
    assert unread == set(), "they were refused for all services: `fields` lacks what they need"


# need a depot, an authority of the group, a restore
NOTHING_TO_READ = {"deploy rehearse", "certificate root", "deploy restore status"}


def fields(host: str, name: str) -> dict[str, Any]:
    """What commands take, so that each finds what it needs."""
    group, ident = f"{name}.default", f"t/{name}"
    place = {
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
    return place | body | {"id": secrets.token_hex(16), "wait_s": 0, "timeout_s": 5, "for_s": 60}


def forms(command: str, name: str) -> list[dict[str, Any]]:
    """Fields that one command takes in several ways."""
    match command:
        case "config show":
            return [
                {"target": target, "why": "url"}
                for target in (name, f"{name}.default", f"t/{name}")
            ]
        case "deploy restore difference":
            return [{"at": ago, "groups": f"{name}.default"} for ago in ("1s", "1h")]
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


def answer(
    ring: Ring, role: OperatorRole, command: str, *, on: str, **given: Any
) -> tuple[str, bool]:
    """All that the supervisor says to it: progress, parts, and the result or the error. Whether it
    is no error.
    """
    call = {
        "token": ring.tokens[role],
        "on": on,
        "id": secrets.token_hex(16),
        "request": {"command": command, **given},
    }
    heard = list[Any]()
    try:
        heard.append(
            client.send_raw(
                ring.hosts["h2"].settings.control_socket,
                {"command": "remote", "call": call},
                heard.append,
                heard.append,
            )
        )
    except SteadError as error:
        return readable([*heard, str(error), error.next, error.data]), False
    return readable(heard), True


def readable(value: Any) -> str:
    """The value as text, with bytes as what they mean."""
    if isinstance(value, bytes):
        return value.decode(errors="replace")
    if isinstance(value, dict):
        return " ".join(f"{key}: {readable(inner)}" for key, inner in value.items())
    return " ".join(map(readable, value)) if isinstance(value, (list, tuple)) else str(value)


def paths(ring: Ring, role: OperatorRole | None) -> Seen:
    """The gateway, for programs: with an operator's token, or without one, as every local user
    asks.
    """
    token = {"Authorization": f"Bearer {ring.tokens[role]}"} if role is not None else {}
    for host, each in product(ring.hosts, ROUTES):
        for name in SERVICES if "NAME" in each.path else ("",):
            words = {"NAME": name, "GROUP": "default", "ORG": "acme"}
            path = "/".join(
                words[part] if part.isupper() else part for part in each.path.split("/")
            )
            yield (
                f"{role}: GET {path} of {host}",
                fetch(urllib.request.build_opener(), ring.gateway(host) + path, token),
            )


def pages(ring: Ring, role: OperatorRole | None) -> Seen:
    """All pages that links lead to, from the first one on."""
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
        known = ["/"]
        for path in known:  # it grows meanwhile
            text = fetch(browser, base + path, {"Accept": "text/html"})
            yield f"{role}: page {path} of {host}", text
            for link in re.findall(r'(?:href|hx-get|data-log)="([^"#]*)', text):
                found = urllib.parse.urljoin(base + path, html.unescape(link)).removeprefix(base)
                if (
                    found.startswith("/")
                    and not found.startswith("/static/")
                    and found not in known
                ):
                    known.append(found)
        assert role is None or any("/services/marked" in path for path in known)


def fetch(
    browser: urllib.request.OpenerDirector,
    address: str,
    headers: dict[str, str],
    form: bytes | None = None,
) -> str:
    """An answer with its headers; of a stream its beginning."""
    try:
        with browser.open(urllib.request.Request(address, form, headers), timeout=20) as found:
            is_stream = found.headers.get_content_type() == "text/event-stream"
            content = found.read1() if is_stream else found.read()
            return html.unescape(f"{found.headers}{content.decode()}")
    except urllib.error.HTTPError as error:
        with error:
            return html.unescape(error.read().decode())


def files(ring: Ring) -> Seen:
    """What another user of a host can read, and what goes to places with other readers: the output
    of the supervisor, and notifications.
    """
    yield "notifications", ring.told.read_text()
    for name, host in ring.hosts.items():
        yield f"output of {name}", host.log()
        folders = [host.root.path]
        for path in (path for folder in folders for path in folder.iterdir()):
            with suppress(FileNotFoundError):  # the supervisor writes it anew
                mode = path.stat().st_mode
                if path.is_dir() and not path.is_symlink() and mode & stat.S_IXOTH:
                    folders.append(path)
                elif path.is_file() and mode & stat.S_IROTH:
                    yield f"file {path}", path.read_text(errors="replace")


# administrators see what a service prints as it is
LOGS = re.compile(r"logs|page /hosts/.*/services")
MARKED_ON_H1 = re.compile(r"marked.* h1$")  # the other host does not know the schema, and says so


def found_by(readers: Iterable[Seen], value: re.Pattern[str]) -> list[str]:
    return [
        f"{what}: {value.findall(text)[:3]}"
        for seen in readers
        for what, text in seen
        if value.search(text)
    ]


def test_no_reader_without_the_right_sees_what_is_not_declared_harmless(ring: Ring) -> None:
    administer = OperatorRole.ADMINISTER
    for seen in (
        paths(ring, administer),
        pages(ring, administer),
        commands(ring, administer, OperatorRole.VIEW),
    ):
        read = list(seen)
        assert found_by([iter(read)], PLANTED), (
            "administrators see it, so the others look in the right places"
        )
        assert (
            found_by(
                [
                    (
                        each
                        for each in read
                        if MARKED_ON_H1.search(each[0]) and not LOGS.search(each[0])
                    )
                ],
                MARKED,
            )
            == []
        )
    found = found_by([paths(ring, None), pages(ring, None)], PLANTED)
    for role in (OperatorRole.VIEW, OperatorRole.OPERATE):
        found += found_by(
            [paths(ring, role), pages(ring, role), commands(ring, role, role)], PLANTED
        )
    assert found + found_by([files(ring)], PLANTED) == []
