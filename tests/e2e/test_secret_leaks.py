"""Check that secrets do not leak from a running supervisor.

The tests put marked secrets into a service's configuration and the supervisor's environment. They
then search command output, HTTP responses, process information and files for the marker.
"""

from __future__ import annotations

import base64
import json
import os
import secrets
import signal
import sys
import urllib.error
import urllib.request
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from hart.root import Root
from steadlib.errors import SteadError
from steadlib.linux import procfs
from supervisor.api.commands.handlers import HANDLERS
from supervisor.base.control.client import UnavailableError
from tests.support import forked
from tests.support.ports import free_port
from tests.support.supervisor.real_supervisor import RealSupervisor, install_package, run_supervisor
from tests.support.waiting import DEADLINE_S

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]

MARKER = f"planted-{secrets.token_hex(8)}-"
USER_SECRET, RING_SECRET, ENV_SECRET, TOKEN, GATEWAY_TOKEN, INVALID_SECRET, REQUEST_SECRET = (
    f"{MARKER}{word}"
    for word in ("user", "ring", "environment", "token", "gateway", "wrong", "quoted")
)
WEB = "t/web/1.0/20260101000000"
SECRET_SCHEMA = {"type": "string", "secret": True, "maxLength": 60, "pattern": "^[a-z0-9-]*$"}
SCHEMA = {
    "type": "object",
    "properties": {
        **{name: {"type": "string"} for name in ("word", "python")},
        **{name: {"type": "boolean"} for name in ("crash", "stubborn", "indiscreet")},
        "password": SECRET_SCHEMA,
        "api": {"type": "object", "properties": {"key": SECRET_SCHEMA, "url": {"type": "string"}}},
        "tokens": {"type": "array", "items": SECRET_SCHEMA},
        "choice": {"enum": ["a", "b"], "secret": True},
        "list": {"type": "array", "secret": True},
    },
}
CONFIG = """{"word": {{toJson cfg.word}}, "crash": {{toJson cfg.crash}}, "stubborn": false, "secrets": [{{toJson cfg.password}},
  {{toJson cfg.api}}, {{toJson cfg.tokens}}, {{toJson cfg.list}}] }
"""  # noqa: E501
DEFAULT = (
    'crash = false\nindiscreet = false\nword = "first"\npassword = "none"\ntokens = []\nlist = []\n'
    '[api]\nkey = "none"\nurl = "none"\n'
)
# With `indiscreet = true`, this hook prints the secrets and fails, which makes the supervisor quote
# the hook's last line in its messages.
HOOK = """#!/bin/sh
cat /proc/self/environ /proc/self/cmdline > {{pkg.svc_data_path}}/$(basename $0)
{{#if cfg.indiscreet}}echo "cannot log in with $(tr -d ' \\n' < {{pkg.svc_config_path}}/service.json)"; exit 3{{/if}}
"""  # noqa: E501


def web_files() -> dict[str, str]:
    files = {
        f"hooks/{name}": HOOK
        for name in (
            "init",
            "reconfigure",
            "health-check",
            "post-run",
            "lb-in",
            "lb-out",
            "pre-stop",
            "post-stop",
        )
    }
    run = HOOK.replace("{{#if", "{{#if cfg.crash}}sleep 0.3; {{else}}exec sleep 1000; {{/if}}{{#if")
    default = f"python = {json.dumps(sys.executable)}\n{DEFAULT}"
    return {
        **files,
        "hooks/run": run,
        "config.schema.json": json.dumps(SCHEMA),
        "config/service.json": CONFIG,
        "default.toml": default,
    }


SERVICE_COMMANDS = ("svc status", "svc status web", "config show web --origins", "why web")
ALL_COMMANDS = (
    *SERVICE_COMMANDS,
    *(
        "sup status",
        "why",
        "doctor",
        "verify --report-only",
        "export",
        "ring status",
        "ring members",
        "ring records",
    ),
    *(
        "config show web",
        "config show web.default",
        "config history web.default",
        "config diff web.default",
    ),
    *(f"config show web --why {key}" for key in ("password", "api", "api.key", "tokens", "list")),
)


class LeakScanner:
    """A collector of one host's observable output, which it searches for secrets."""

    def __init__(self, host: RealSupervisor) -> None:
        self.host, self.root = host, host.root
        self.outputs: dict[str, bytes] = {}

    def record(self, source: str, content: bytes) -> None:
        self.outputs[source] = self.outputs.get(source, b"") + content

    def run(self, *arguments: str, stdin: str = "") -> int:
        result = forked.stead(*arguments, f"--root={self.root.path}", stdin=stdin)
        self.record(f"stead {' '.join(arguments)}", f"{result.stdout}{result.stderr}".encode())
        return result.returncode

    def write_user_config(self, *lines: str) -> None:
        write_user_config(self.root, *lines)

    def collect(self, *, all_commands: bool = False) -> None:
        """Collect command output, HTTP responses, and the arguments and environment of
        processes.
        """
        for words in ALL_COMMANDS if all_commands else SERVICE_COMMANDS:
            for format_options in ((), ("--json",)):
                if words != "export" or not format_options:
                    self.run(*words.split(), *format_options)
        gateway = (
            next(line for line in self.host.log().splitlines() if "listening on http://" in line)
            .split("listening on ")[1]
            .split(";")[0]
        )
        for path in (
            "/v1/ring",
            "/v1/census",
            "/v1/services",
            "/v1/services/web",
            "/v1/services/web/health",
            "/metrics",
            "/nothing",
        ):
            for token in (GATEWAY_TOKEN, "another"):
                request = urllib.request.Request(
                    f"{gateway}{path}", headers={"Authorization": f"Bearer {token}"}
                )
                try:
                    with urllib.request.urlopen(request, timeout=DEADLINE_S) as response:
                        self.record(path, response.read() + str(response.headers).encode())
                except urllib.error.HTTPError as error:
                    with error:
                        self.record(path, error.read() + str(error.headers).encode())
        supervisor_pids = {
            self.host.send_command("sup status")[name] for name in ("pid", "holder_pid")
        }
        root_path = str(self.root.path).encode()
        for pid in procfs.iter_pids():
            if root_path in (
                words := procfs.read_proc_file(f"/proc/{pid}/cmdline")
            ) or root_path in procfs.read_proc_file(f"/proc/{pid}/environ"):
                self.record(f"cmdline of {words!r}", words)
                if pid not in supervisor_pids and pid != os.getpid():
                    self.record(
                        f"environ of {words!r}", procfs.read_proc_file(f"/proc/{pid}/environ")
                    )

    def assert_no_leaks(self, allowed: Iterable[str]) -> None:
        """Assert that no collected output and no file contains a secret.

        Files whose path starts with an `allowed` prefix are exempt, unless other users can access
        them.
        """
        allowed = tuple(allowed)
        leaks = [
            f"{source}: {find_secret(content)}"
            for source, content in self.outputs.items()
            if find_secret(content)
        ]
        for path in self.root.path.rglob("*"):
            if not path.is_file() or path.is_symlink():
                continue
            name = str(path.relative_to(self.root.path))
            leak = find_secret(path.read_bytes())
            if leak and name.startswith(allowed) and not path.stat().st_mode & 0o007:
                continue
            if leak:
                leaks.append(f"{name} ({path.stat().st_mode & 0o777:o}): {leak}")
        assert leaks == []


def find_secret(content: bytes) -> str:
    """Return the text around the first plain, hex or base64 secret, or an empty string."""
    for form in (
        MARKER.encode(),
        MARKER.encode().hex().encode(),
        base64.b64encode(MARKER.encode())[:24],
    ):
        if (at := content.find(form)) >= 0:
            return repr(content[max(0, at - 120) : at + 60])
    return ""


def write_user_config(root: Root, *lines: str) -> None:
    """Write the host's user.toml, which is not affected by rollbacks of the group's settings."""
    root.user_config("web").write_text("\n".join((*lines, f'password = "{USER_SECRET}"', "")))


@pytest.fixture
def scanner(tmp_path: Path) -> Iterator[LeakScanner]:
    root = Root(tmp_path / "root")
    install_package(root, WEB, files={**web_files(), "service.toml": ""})
    user = root.user_config("web")
    user.parent.mkdir(parents=True)
    user.touch(0o600)
    write_user_config(root)
    env = {
        "STEAD_WEB": f'tokens = ["{ENV_SECRET}"]',
        "STEAD_TOKEN": TOKEN,
        "HAB_AUTH_TOKEN": TOKEN,
        "STEAD_GATEWAY_AUTH_TOKEN": GATEWAY_TOKEN,
        "AWS_SECRET_ACCESS_KEY": TOKEN,
    }
    enable_core_dumps = [
        "sh",
        "-c",
        f'cd {tmp_path} && mkdir -p root/cores && cd root/cores && ulimit -c unlimited; exec "$@"',
        "sh",
    ]
    with run_supervisor(
        root, f"--listen-http=127.0.0.1:{free_port()}", env=env, within=enable_core_dumps
    ) as host:
        yield LeakScanner(host)


ALLOWED_PATHS = (
    "svc/web/config/",
    "user/web/config/user.toml",
    "sup/default/ring/documents/",
    "sup/default/running/web.configs",
)


def test_secrets_appear_only_in_the_files_that_need_them(scanner: LeakScanner) -> None:
    """The scenario covers reconfiguration, invalid input, a crash loop and supervisor crashes."""
    host = scanner.host
    host.load("t/web")
    assert (
        scanner.run(
            "config",
            "apply",
            "web.default",
            "-m",
            "rotated",
            stdin=f'list = ["{RING_SECRET}"]\n[api]\nkey = "{RING_SECRET}"\n',
        )
        == 0
    )
    rendered = (scanner.root.service("web") / "config/service.json").read_text()
    assert [text in rendered for text in (USER_SECRET, RING_SECRET, ENV_SECRET)] == [True] * 3, (
        "the secrets must reach the service"
    )
    assert (
        scanner.run(
            "config",
            "apply",
            "web.default",
            "--dry-run",
            stdin=f'password = "{RING_SECRET}-next"\n',
        )
        == 0
    )
    scanner.collect()
    # Errors about invalid settings must not quote their values.
    for invalid_config in list_invalid_configs():
        assert scanner.run("config", "apply", "web.default", stdin=invalid_config) != 0, (
            invalid_config
        )
        scanner.run("config", "apply", "web.default", "--dry-run", "--json", stdin=invalid_config)
    scanner.root.user_config("web").write_text(f'password = "{USER_SECRET}-{"x" * 60}"\n')
    host.until("the overlong value is rejected", lambda: host.service_status("web")["degraded"])
    scanner.collect()
    scanner.root.user_config("web").write_text(f"password = {USER_SECRET}\n")
    host.until(
        "the syntax error is reported",
        lambda: "user.toml" in host.service_status("web")["degraded"],
    )
    scanner.collect()
    scanner.write_user_config()
    host.until(
        "the configuration is valid again", lambda: not host.service_status("web")["degraded"]
    )
    send_malformed_requests(host)
    scanner.write_user_config("crash = true")
    host.until_state("web", "crash-looping")
    scanner.collect()
    # A crashing supervisor must not leave secrets in a traceback or a core dump.
    for number in (signal.SIGKILL, signal.SIGABRT, signal.SIGSEGV, signal.SIGINT):
        pid = host.send_command("sup status")["pid"]
        os.kill(pid, number)
        host.until(
            "the supervisor has restarted",
            lambda pid=pid: host.send_command("sup status")["pid"] != pid,
        )
    host.until("the service is listed", lambda: host.service_status("web"))
    scanner.collect(all_commands=True)
    scanner.run("svc", "logs", "web", "--all")
    scanner.run("svc", "stop", "web")
    scanner.assert_no_leaks(ALLOWED_PATHS)


def list_invalid_configs() -> list[str]:
    """Return invalid configurations that have a secret at the position of the error."""
    return [
        f'password = "{INVALID_SECRET}',
        f"password = {INVALID_SECRET}",
        f'password = "{INVALID_SECRET}"\npassword = "{INVALID_SECRET}"\n',
        f'password = "{INVALID_SECRET}{"x" * 60}"\n',
        f'password = ["{INVALID_SECRET}"]\n',
        f'password = {{ value = "{INVALID_SECRET}" }}\n',
        f'pasword = "{INVALID_SECRET}"\n',
        f'api = "{INVALID_SECRET}"\n',
        f'api = {{ kye = "{INVALID_SECRET}" }}\n',
        f'tokens = ["{INVALID_SECRET}", [5]]\n',
        f'tokens = ["{INVALID_SECRET}{"x" * 60}"]\n',
        f'tokens = "{INVALID_SECRET}"\n',
        f'choice = "{INVALID_SECRET}"\n',
        f'list = "{INVALID_SECRET}"\n',
        f'list = [nan, "{INVALID_SECRET}"]\n',
    ]


def send_malformed_requests(host: RealSupervisor) -> None:
    """Send malformed requests that contain secrets, which the supervisor must not log.

    The requests run concurrently because some of them wait for an unreachable depot.
    """
    with ThreadPoolExecutor(16) as pool:
        list(pool.map(partial(send_ignoring_errors, host), generate_malformed_requests()))


def send_ignoring_errors(host: RealSupervisor, request: tuple[str, dict[str, Any]]) -> None:
    command, fields = request
    with suppress(SteadError, UnavailableError):
        host.send_command(command, **fields)


def generate_malformed_requests() -> Iterator[tuple[str, dict[str, Any]]]:
    for command in sorted(set(HANDLERS) - {"term"}):
        for field in (
            "group",
            "target",
            "name",
            "body",
            "document",
            "options",
            "ident",
            "limits",
            "versions",
            "unset",
            "why",
            "args",
        ):
            if field == "why" and command in ("deploy hold", "deploy lift"):
                continue  # This field is an operator's comment, which is meant to be shown.
            for value in (
                f'password = "{REQUEST_SECRET}"',
                [REQUEST_SECRET],
                {"password": REQUEST_SECRET},
                REQUEST_SECRET.encode(),
            ):
                fields: dict[str, Any] = {
                    "group": "web.default",
                    "name": "web",
                    "target": "web",
                    "dry_run": True,
                    field: value,
                }
                # Skip requests that would really stop or restart the service.
                if command not in ("stop", "unload", "start", "restart") or fields["name"] != "web":
                    yield command, fields


def test_secrets_are_redacted_when_service_output_is_quoted(scanner: LeakScanner) -> None:
    """Only the service's own log may contain the secrets that the service prints."""
    host = scanner.host
    host.load("t/web")
    host.apply(
        "web.default", 1, f'list = ["{RING_SECRET}"]\n[api]\nkey = "{RING_SECRET}"\n', wait_s=60
    )
    scanner.write_user_config("indiscreet = true")
    host.until(
        "a hook has printed the secrets",
        lambda: "exited with code 3" in str(host.service_status("web")),
    )
    scanner.collect()
    scanner.write_user_config("indiscreet = true", "crash = true")
    host.until("the service crashes", lambda: host.service_status("web")["failures"] > 2)
    scanner.collect()
    host.kill_supervisor()
    host.until("the service is listed", lambda: host.service_status("web"))
    scanner.collect()
    scanner.run("svc", "stop", "web")
    scanner.collect(all_commands=True)
    scanner.assert_no_leaks((*ALLOWED_PATHS, "svc/web/logs/"))
