"""Collect the facts that checks compare: responses, command output, files and accounts.

A check is a declarative test of a running service, such as "GET /ready returns 200". Each collector
returns the observed values ("facts") for one kind of check (see kinds.py), or an `error` entry that
explains why they are unavailable. Collectors block, read a limited amount of data, and do not
decide whether a check passes.

A command runs in its own process group, which is killed when the command exits or times out.
"""

from __future__ import annotations

import grp
import http.client
import io
import json
import os
import pwd
import socket
import ssl
import stat
import subprocess
import time
import urllib.parse
from collections.abc import Callable, Iterable, Mapping
from contextlib import closing, suppress
from pathlib import Path
from typing import Any, Final

from msgspec import Struct, field

from hart.checks.core.compare import ERROR, HINT, CheckOutcome, CheckResult, evaluate_check
from hart.checks.core.kinds import Check
from hart.runtime.view import View, wrap_command
from steadlib.http.connection import create_connection
from steadlib.http.network_error import describe_network_error
from steadlib.http.proxy import choose_proxy
from steadlib.limits import MIB
from steadlib.linux.account import Account
from steadlib.linux.child_process import LimitedSink, wait_for_child
from steadlib.linux.listeners import read_listeners
from steadlib.polling import poll_until

# Bytes read from a file, a response or a command's output. The rest is ignored.
CHECK_TEXT_MAX: Final = 1 * MIB
CHECK_TIMEOUT_S: Final = 10.0  # Default timeout of a request or a command.
CHECK_RETRY_DELAY_S: Final = 0.2  # Delay between attempts.
Facts = Mapping[str, Any]
LOOPBACK: Final = "127.0.0.1"
KILL_TIMEOUT_S: Final = 1.0


class CheckEnvironment(Struct, frozen=True, kw_only=True):
    """The environment in which checks run.

    `base_url` is the service's URL for HTTP checks that give only a path, and is empty if the
    service has none. `directory` is the base of relative file names and the working directory of
    commands. Commands run as `account` in `view`, with `env` as their entire environment.
    `list_pids` returns the service's PIDs.
    """

    directory: Path
    env: Mapping[str, str]
    account: Account
    view: View | None = None
    base_url: str = ""
    list_pids: Callable[[], Iterable[int]] = field(default=tuple)


def run_check(check: Check, environment: CheckEnvironment) -> CheckResult:
    """Run a check, retrying until it passes or its `within_s` period has elapsed."""
    started_at = time.monotonic()
    deadline = started_at + check.settings.get("within_s", 0.0)
    facts: Facts
    for _ in poll_until(deadline, CHECK_RETRY_DELAY_S):
        try:
            if check.kind in COLLECTORS:
                facts = COLLECTORS[check.kind](check, environment)
            else:
                facts = {ERROR: "AWS checks can only be run by the service's supervisor"}
        except (OSError, ValueError, http.client.HTTPException) as error:
            facts = {ERROR: describe_error(error)}
        result = evaluate_check(check, facts, time.monotonic() - started_at)
        if result.outcome is CheckOutcome.PASSED:
            break
    return result


def describe_error(error: Exception) -> str:
    if isinstance(error, OSError):
        return describe_network_error(error)
    return str(error) or type(error).__name__


def collect_http_facts(check: Check, environment: CheckEnvironment) -> Facts:
    """Send one HTTP request, without following redirects, and describe the response.

    Requests to the service itself never go through a proxy.
    """
    url = check.subject
    settings = check.settings
    is_own_service = url.startswith("/")
    if is_own_service:
        if not environment.base_url:
            return {ERROR: "the package has no http probe or exposed port; specify the full URL"}
        url = environment.base_url + url
    parts = urllib.parse.urlsplit(url)
    timeout_s = settings.get("timeout_s", CHECK_TIMEOUT_S)
    context = _build_unverified_tls_context() if settings.get("tls_verify") is False else None
    proxy = None if is_own_service else choose_proxy(url, os.environ)
    http_connection = create_connection(url, timeout_s=timeout_s, proxy=proxy, context=context)
    request_body = settings.get("send")
    headers = {"user-agent": "stead", **settings.get("send_header", {})}
    if request_body is not None:
        headers.setdefault("content-type", "application/x-www-form-urlencoded")
    method = settings.get("method", "GET" if request_body is None else "POST").upper()
    target = parts.path or "/"
    if parts.query:
        target += f"?{parts.query}"
    with closing(http_connection):
        http_connection.request(
            method, target, request_body.encode() if request_body is not None else None, headers
        )
        response = http_connection.getresponse()
        body = read_limited_text(response.read1, time.monotonic() + timeout_s)
        names = {name.lower() for name in response.headers}
        response_headers = {name: ", ".join(response.headers.get_all(name, ())) for name in names}
        return {
            "status": response.status,
            "header": response_headers,
            "body": body,
            **parse_json_fact(check, body),
            HINT: body.strip(),
        }


def _build_unverified_tls_context() -> ssl.SSLContext:
    context = ssl.create_default_context()
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    return context


def read_limited_text(read: Callable[[int], bytes], deadline: float) -> str:
    """Read up to CHECK_TEXT_MAX bytes from a stream and decode them."""
    data = b""
    while len(data) < CHECK_TEXT_MAX and (block := read(CHECK_TEXT_MAX - len(data))):
        data += block
        if time.monotonic() > deadline:
            raise TimeoutError
    return data.decode(errors="replace")


def parse_json_fact(check: Check, text: str) -> Facts:
    """Parse `text` into the `json` fact if the check has a JSON expectation."""
    if "json" not in check.expected:
        return {}
    try:
        return {"json": json.loads(text)}
    except ValueError, RecursionError:
        return {"json": text}


def collect_tcp_facts(check: Check, _: CheckEnvironment) -> Facts:
    """Report whether a port accepts connections, and its local listening addresses."""
    host, _separator, port = check.subject.rpartition(":")
    if not port.isdecimal() or not 0 < int(port) < 65536:
        return {ERROR: f"{check.subject!r} is not PORT or HOST:PORT"}
    try:
        socket.create_connection(
            (host.strip("[]") or LOOPBACK, int(port)),
            check.settings.get("timeout_s", CHECK_TIMEOUT_S),
        ).close()
        is_open = True
    except OSError:
        is_open = False
    # Read the host's socket table only if the check asks for the listening addresses, or if it
    # names only a port and the connection to that port on loopback failed.
    if "listens" not in check.expected and (is_open or host):
        return {"open": is_open}
    listen_addresses = sorted(
        {listener.host for listener in read_listeners() if listener.port == int(port)}
    )
    # The port may be bound to an address other than loopback.
    if listen_addresses and not host:
        is_open = True
    return {"open": is_open, "listens": listen_addresses}


def collect_exec_facts(check: Check, environment: CheckEnvironment) -> Facts:
    """Run a shell command, and report its exit code and combined stdout and stderr."""
    timeout_s = check.settings.get("timeout_s", CHECK_TIMEOUT_S)
    output = io.BytesIO()
    command, account, env = wrap_command(
        environment.view, ["/bin/sh", "-c", check.subject], environment.account, environment.env
    )
    child = subprocess.Popen(
        command,
        cwd=environment.directory,
        env=env,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        start_new_session=True,
        umask=0o022,
        **account.get_popen_arguments(),
    )
    assert child.stdout is not None
    result = wait_for_child(
        child,
        {child.stdout: LimitedSink(output, CHECK_TEXT_MAX)},
        time.monotonic() + timeout_s,
        grace_period_s=KILL_TIMEOUT_S,
    )
    text = output.getvalue().decode(errors="replace")
    if result.timed_out:
        return {ERROR: f"killed after {timeout_s:g} s"}
    last_line = next((line for line in reversed(text.splitlines()) if line.strip()), "")
    return {
        "exit_code": result.code,
        "output": text,
        **parse_json_fact(check, text),
        HINT: last_line,
    }


def collect_file_facts(check: Check, environment: CheckEnvironment) -> Facts:
    """Describe a file, following symbolic links for all facts except `type` and `link`."""
    path = environment.directory / check.subject
    try:
        link_stat = path.lstat()
        link = str(path.readlink()) if stat.S_ISLNK(link_stat.st_mode) else ""
        # Follow a link only if necessary, so that a dangling link can still be checked.
        needs_target = bool(check.expected.keys() - {"exists", "type", "link"})
        file_stat = link_stat if link and not needs_target else path.stat()
    except FileNotFoundError, NotADirectoryError:
        return {"exists": False}
    text = read_file_text(path) if {"content", "json"} & check.expected.keys() else ""
    return {
        "exists": True,
        "type": get_file_type(link_stat.st_mode),
        "mode": f"{stat.S_IMODE(file_stat.st_mode):04o}",
        "owner": get_user_name(file_stat.st_uid),
        "group": get_group_name(file_stat.st_gid),
        "link": link,
        "content": text,
        **parse_json_fact(check, text),
    }


def get_file_type(mode: int) -> str:
    kinds = {
        stat.S_IFREG: "file",
        stat.S_IFDIR: "directory",
        stat.S_IFLNK: "link",
        stat.S_IFSOCK: "socket",
    }
    return kinds.get(stat.S_IFMT(mode), "other")


def read_file_text(path: Path) -> str:
    """Read a regular file. Pipes and devices are rejected because they may never end."""
    with open(os.open(path, os.O_RDONLY | os.O_NONBLOCK | os.O_CLOEXEC), "rb") as file:
        if not stat.S_ISREG(os.fstat(file.fileno()).st_mode):
            raise ValueError("is not a regular file")
        return file.read(CHECK_TEXT_MAX).decode(errors="replace")


def get_user_name(uid: int) -> str:
    """Return the user name for a UID, or the UID as a string if it is unknown."""
    try:
        return pwd.getpwuid(uid).pw_name
    except KeyError:
        return str(uid)


def get_group_name(gid: int) -> str:
    """Return the group name for a GID, or the GID as a string if it is unknown."""
    try:
        return grp.getgrgid(gid).gr_name
    except KeyError:
        return str(gid)


def collect_process_facts(check: Check, environment: CheckEnvironment) -> Facts:
    """Describe the service's processes whose program or script name matches the check."""
    users: set[str] = set()
    commands: list[str] = []
    for pid in environment.list_pids():
        with suppress(OSError):
            argv = Path(f"/proc/{pid}/cmdline").read_bytes().decode(errors="replace").split("\0")
            name = Path(f"/proc/{pid}/comm").read_text(errors="replace").strip()
            # For an interpreter, the second argument may be the script.
            if check.subject in (name, argv[0], *map(os.path.basename, argv[:2])):
                users.add(get_user_name(os.stat(f"/proc/{pid}").st_uid))  # noqa: PTH116
                commands.append(" ".join(argv).strip())
    return {
        "runs": bool(commands),
        "count": len(commands),
        "user": ", ".join(sorted(users)),
        "args": "\n".join(commands),
    }


def collect_user_facts(check: Check, _: CheckEnvironment) -> Facts:
    try:
        user = pwd.getpwnam(check.subject)
    except KeyError:
        return {"exists": False}
    groups = [get_group_name(gid) for gid in os.getgrouplist(user.pw_name, user.pw_gid)]
    group = get_group_name(user.pw_gid)
    return {
        "exists": True,
        "uid": user.pw_uid,
        "group": group,
        "groups": groups,
        "home": user.pw_dir,
        "shell": user.pw_shell,
    }


def collect_group_facts(check: Check, _: CheckEnvironment) -> Facts:
    try:
        group = grp.getgrnam(check.subject)
    except KeyError:
        return {"exists": False}
    return {"exists": True, "gid": group.gr_gid, "members": group.gr_mem}


COLLECTORS: Final[Mapping[str, Callable[[Check, CheckEnvironment], Facts]]] = {
    "http": collect_http_facts,
    "tcp": collect_tcp_facts,
    "exec": collect_exec_facts,
    "file": collect_file_facts,
    "process": collect_process_facts,
    "user": collect_user_facts,
    "group": collect_group_facts,
}
