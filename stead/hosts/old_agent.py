"""Translate operations into `stead` commands for old agents that lack TYPED_COMMANDS.

The agent is the process that a project command starts on each host over SSH.
"""

import json
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from typing import Any, Final, Protocol

from stead.hosts import operations
from stead.hosts.local_state import build_environment
from stead.hosts.protocol import PROJECTS_DIR, Operation
from steadlib.compat import legacy_text
from steadlib.errors import ConflictError, ErrorCode, ServiceError
from steadlib.messages import to_plain
from supervisor.base.control.client import ignore
from supervisor.model.messages.config import ApplyConfig
from supervisor.model.messages.deploy import RollBack, StartRollout

# An old agent can forward these requests, but only reports their progress if they run as commands.
ROLLOUT_COMMANDS: Final = (
    StartRollout.command_name(),
    RollBack.command_name(),
    ApplyConfig.command_name(),
)
# The request fields whose command-line option has a different name.
OPTION_NAMES: Final = {"why": "message", "wait_s": "wait", "despite": "despite-quarantine"}


def format_options(values: Mapping[str, object]) -> list[str]:
    """Return the command-line options for the fields of a request."""
    options = []
    for field, value in values.items():
        option = f"--{OPTION_NAMES.get(field, field.replace('_', '-'))}"
        if isinstance(value, Mapping):
            options += format_options(value)
        elif isinstance(value, list):
            options += [f"{option}={item}" for item in value]
        elif value is not None and value is not False:
            options.append(option if value is True else f"{option}={value}")
    return options


def format_logs_command(request: operations.ReadLogs) -> list[str]:
    fields = to_plain(request)
    del fields["operation"]
    return ["svc", "logs", fields.pop("service"), *format_options(fields)]


class Exchange(Protocol):
    """A function that sends an operation which the old agent supports natively."""

    def __call__(
        self,
        operation: Operation[Any],
        *,
        on_progress: Callable[[str], None] = ...,
        sink: Callable[[bytes], object] = ...,
        source: Iterable[bytes] | None = ...,
    ) -> object: ...


@dataclass(frozen=True)
class OldAgent:
    """An adapter that runs one operation on an old agent."""

    exchange: Exchange
    report_progress: Callable[[str], None]
    sink: Callable[[bytes], object]

    def call(self, request: Operation[Any]) -> object:
        """Run an operation, filling in the error fields that old hosts do not send."""
        try:
            return self._dispatch(request)
        except ConflictError as error:
            if legacy_text.is_unknown_operation(error.cause):
                error.error_code = ErrorCode.UNKNOWN_COMMAND
            raise
        except ServiceError as error:
            error.data.setdefault(
                "summary",
                legacy_text.summarize_status(
                    error.cause, "", has_log_lines=True, is_degraded=False
                ),
            )
            raise

    # The function is long because it has one case for each operation.
    def _dispatch(self, request: Operation[Any]) -> object:  # noqa: C901
        match request:
            case operations.Forward() if (
                request.command in ROLLOUT_COMMANDS and self.report_progress is not ignore
            ):
                return self._roll_out(request)
            case operations.BuildPackage():
                return self._build(request)
            case operations.ExportRingKey():
                return self._run("ring", "key", "export", request.ring)
            case operations.GenerateRingKey():
                self._run("ring", "key", "generate", request.ring, "--json")
            case operations.ImportKey():
                self._run("origin", "key", "import", "--json", given=request.key)
            case operations.InitPlan():
                self._run("plan", "init", cwd=request.source, env=build_environment(request.home))
            case operations.UploadPackages():
                self._run(
                    "pkg",
                    "upload",
                    *request.paths,
                    "--url",
                    request.url,
                    "--json",
                    env=build_environment(request.home, request.token),
                )
            case operations.InstallFiles():
                self._run("pkg", "install", "--offline", *request.paths, "--json")
            case operations.InstallRelease():
                self._run(
                    "pkg",
                    "install",
                    request.ident,
                    "--url",
                    request.url,
                    "--json",
                    env={"STEAD_TOKEN": request.token},
                )
            case operations.UpgradeSupervisor():
                self._run("sup", "upgrade", "--json")
            case operations.RunJob():
                self._run("svc", "run-once", request.name, "--", *request.args)
            case operations.ReadLogs():
                self.exchange(operations.RunCommand(format_logs_command(request)), sink=self.sink)
            case operations.ChooseAuthority():
                self._choose_authority(request)
            case _:
                return self.exchange(request, on_progress=self.report_progress, sink=self.sink)
        return None

    def _run(
        self,
        *args: str,
        given: bytes = b"",
        cwd: str | None = None,
        env: Mapping[str, str] | None = None,
    ) -> bytes:
        """Run `stead ARGS` on the host with `given` as its stdin, and return its stdout."""

        def show(line: str) -> None:
            # Hide hints and errors, because the calling command continues or reports the error
            # itself.
            if not legacy_text.is_advice_or_error(line):
                self.report_progress(line)

        chunks: list[bytes] = []
        command = operations.RunCommand(words=args, given=given, cwd=cwd, env=env)
        self.exchange(command, on_progress=show, sink=chunks.append)
        return b"".join(chunks)

    def _roll_out(self, request: operations.Forward) -> object:
        fields = to_plain(request.fields)
        args = [*request.command.split(), fields.pop("group")]
        body = fields.pop("body", None)
        env = {"LOGNAME": fields.pop("by", "")}  # The command records this user as the author.
        if body is not None:
            args.append("-" if request.command == ApplyConfig.command_name() else "--apply=-")
        return json.loads(
            self._run(*args, *format_options(fields), "--json", given=body or b"", env=env)
        )

    def _build(self, request: operations.BuildPackage) -> object:
        origin = request.origin
        env = build_environment(request.home, request.token)
        keys = json.loads(self._run("origin", "key", "list", origin, "--json", env=env))
        if not any(key["kind"] and key["path"].endswith(".sig.key") for key in keys):
            self._run("origin", "key", "generate", origin, "--json", env=env)
        options = {
            "origin": origin,
            "format": "stead",
            "if_changed": request.if_changed,
            "results": f"{request.home}/results/{origin}",
        }
        args = ["pkg", "build", request.plan, *format_options(options), "--json"]
        output = self._run(*args, cwd=request.source, env=env)
        return json.loads(output)["ident"]

    def _choose_authority(self, request: operations.ChooseAuthority) -> None:
        options = format_options(
            {"for": ",".join(request.readers) or None, "renew": list(request.renew)}
        )
        if request.trust:
            self.exchange(
                operations.WriteFile(f"{PROJECTS_DIR}/.authority.pem"),
                source=[request.trust.encode()],
            )
            options.append(f"--trust={PROJECTS_DIR}/.authority.pem")
        self._run(
            "certificate",
            "authority",
            request.group,
            request.authority,
            "--agree-tos",
            *options,
            "--json",
        )
