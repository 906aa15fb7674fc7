"""Validate a plan and its directory, both for `plan check` and before every build.

A finding is either an error, which prevents the build, or a warning. It refers to a file and, if
known, a line. A warning is a *mistake* if the plan does not do what it says, and a host would start
the service nevertheless. Templates are checked in strict mode for plan.toml and in lenient mode for
plan.sh.

A probe is a readiness or health check.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from enum import StrEnum
from itertools import combinations, islice
from pathlib import Path
from typing import Any, Final

from msgspec import Struct

from builder.plan.connections import find_login_problems
from builder.plan.folder import FOLDERS, Folder
from builder.plan.model import TEMPLATE, Plan, in_place
from builder.plan.render import build_example_context
from hart.checks.core.check_file import parse_checks
from hart.config.schema import Schema, default_problems, split_dotted_key
from hart.image.settings import RUN_IMAGE_HOOK
from hart.runtime.legacy_hooks import LEGACY_HOOKS
from hart.runtime.probes import POLLED_KINDS, PROBES
from hart.runtime.processes import get_hook_name
from hart.runtime.restart_files import forces_restart
from hart.template.absent_bind import AbsentBind
from hart.template.engine import (
    Template,
    compile_template,
    leader_of,
    unquoted_in_shell,
    untested_leaders,
)
from hart.template.habitat import translate
from hart.template.joined_lines import JOINED_LINES_WARNING, iter_joined_lines
from hart.template.shellplace import ShellPlace, places
from hart.template.value_uses import list_value_uses
from hart.toml import loads
from steadlib.errors import ErrorCode, FormatError, PlanError, SteadError, TemplateError
from steadlib.spelling import find_nearest
from steadlib.text import decode_text

# The maximum number of combinations of absent optional binds to try per template. This covers all
# combinations of eight binds.
BIND_COMBINATIONS_MAX: Final = 256
# Matches the `&` that runs a command in the background, but not `&&`, `>&` or `\&`.
TRAILING_AMPERSAND = re.compile(r"(?<![<>&\\])&\Z")
# Matches `--daemon` or `--daemonize yes`, but not `--daemonize no`.
DAEMON_OPTION = re.compile(r"\s--daemon(?:ize)?(?:[\s=](?:yes|on|true|1)\b|\s+-|\Z)")
# Matches trivial lines that may follow the command that starts the program.
TRIVIAL_COMMAND = re.compile(r"#|(?:echo|printf|exit|true|touch)\b")
PACKAGED_CHECKS = "tests/checks.toml"  # The check file that is included in the package.
# Captures 8080 in "http://127.0.0.1:8080/up".
PORT_IN_ADDRESS = re.compile(r":([0-9]{1,5})(?=[/?#]|\Z)")
# Matches the IP address of any host, and the port that a member of a group exports.
ADDRESS_OR_PORT = re.compile(r"(?:[\w-]+\.)*sys\.ip|(?:[\w-]+\.)+cfg\.(?:[\w-]+[_-])?port")
# Matches the variables that only a shell or a build step has. A program may expand others itself.
# It also matches a command such as `$(nproc)`.
SHELL_VARIABLE = re.compile(
    r"\$\{?(?:HOME|PWD|\w*PATH|out|src|plan_dir|pkg_\w+)\b"
    r"|\$\((?:pkg_|(?:cat|date|hostname|id|nproc|pwd|uname|whoami)[ )])"
)
# Matches a line without a comment whose punctuation already separates it from the next one.
TERMINATED_LINE = re.compile(r"[^#]*(?:[;,{\[>]|(?<!\})\})\s*")
DOCUMENT_NAME = re.compile(r"(?i)readme.*|.*\.(?:md|rst|adoc)")
# An application may have a directory such as `Config`, but hardly a name that resembles these.
UNMISTAKABLE_NAMES = ("hooks", "default.toml", "config.schema.json", "build.toml")
HOOKS = (
    "install", "uninstall", "init", "release", "run", "post-run", "health-check", "ready",
    "reconfigure", "suitability", "file-updated", "lb-in", "lb-out", "pre-stop", "drained",
    "post-stop",
)  # fmt: skip
BINARY_FILE_MESSAGE = (
    "is a binary file, but every file in config/ and hooks/ must be a template: "
    "copy it to $out in a build step and refer to it as {{pkg.path}}/NAME"
)


class Severity(StrEnum):
    ERROR = "error"
    WARNING = "warning"


class PlanFinding(Struct, frozen=True):
    """An error or a warning. `file` is relative to the plan directory."""

    severity: Severity
    file: str
    line: int | None
    message: str
    is_mistake: bool = False

    def __str__(self) -> str:
        location = f"{self.file}:{self.line}" if self.line else self.file
        return f"{location}: {self.message}"


def make_error(file: str, message: str, line: int | None = None) -> PlanFinding:
    return PlanFinding(Severity.ERROR, file, line, message)


def make_warning(
    file: str, message: str, line: int | None = None, *, is_mistake: bool = False
) -> PlanFinding:
    return PlanFinding(Severity.WARNING, file, line, message, is_mistake)


def _get_error_line(exception: SteadError) -> int | None:
    """Return the line number that an error refers to, if it has one."""
    line = exception.data.get("line")
    return line if isinstance(line, int) else None


def check_plan_directory(plan: Plan, plan_files: Folder, *, strict: bool) -> list[PlanFinding]:
    """Check the files in a plan directory and return the findings."""
    config, findings = check_config(plan, plan_files)
    if config is not None:
        findings += check_literal_defaults(config)
        findings += check_exports(plan, config)
        findings += check_image_ports(plan, config)
        findings += [make_error("default.toml", text) for text in find_login_problems(plan, config)]
        findings += check_probed_ports(plan, config, plan_files)
    if strict:
        findings += check_environment(plan)
    findings += [
        make_error("plan.toml", f"{name} is in [image] config_files, but not in config/")
        for name in (plan.image.config_files if plan.image else ())
        if name not in plan_files.config
    ]
    findings += check_service(plan, plan_files, strict=strict)
    if any(iter_templates(plan, plan_files)):
        findings += check_templates(plan, plan_files, strict=strict, config=config)
    if all(finding.severity is not Severity.ERROR for finding in findings):
        findings += check_reloadable_keys(plan, plan_files)
    if plan_files.checks is not None:
        findings += check_tests(plan_files.checks, strict=strict)
    # If the plan builds from local directories, the application may have a directory of its own
    # whose name resembles one that plans use, such as Config.
    ignored_names = FOLDERS if plan.folders else ()
    return findings + [
        make_warning(
            name,
            f"is ignored: did you mean {correct_name}?",
            is_mistake=correct_name in UNMISTAKABLE_NAMES,
        )
        for name, correct_name in plan_files.misnamed.items()
        if correct_name not in ignored_names
    ]


def check_tests(text: str, *, strict: bool, file: str = PACKAGED_CHECKS) -> list[PlanFinding]:
    """Validate a check file.

    For the file that is included in the package, also warn about checks that modify data, since
    hosts shouldn't run them.
    """
    check_file, problems = parse_checks(text, thing=file, strict=strict)
    advice = (
        "sends data to every host that runs `stead verify --checks`: "
        "move it to tests/default.checks.toml"
    )
    warnings = [
        make_warning(file, f"{check.title} {advice}", check.line)
        for check in check_file.checks
        if check.changes_data and file == PACKAGED_CHECKS
    ]
    return [make_error(file, problem.message, problem.line) for problem in problems] + warnings


def check_sources(plan: Plan) -> list[PlanFinding]:
    """Return a warning for each source that lacks a required checksum."""
    if plan.image and plan.image.reference and "@" not in plan.image.reference:
        return [make_warning("plan.toml", "the image has no digest; to add it: stead plan pin")]
    return [
        make_warning(
            "plan.toml",
            f"source {pin} has no sha256; the build will fail and print the value to add",
        )
        for source in plan.sources
        for pin in source.pins
        if pin.sha256 is None and pin.needs_sha256
    ]


def check_config(
    plan: Plan, plan_files: Folder
) -> tuple[dict[str, object] | None, list[PlanFinding]]:
    """Parse default.toml and validate it against the schema.

    Return the configuration, or None if it can't be parsed, together with the findings.
    """
    findings: list[PlanFinding] = []
    config: dict[str, object] | None = {}
    if plan_files.default_toml is not None:
        try:
            config = loads(plan_files.default_toml, thing="default.toml")
        except SteadError as exception:
            findings.append(make_error("default.toml", exception.cause, _get_error_line(exception)))
            config = None
    if plan_files.schema is None:
        if plan.schema_required:
            findings.append(make_error(plan.schema_file, "the plan's schema file does not exist"))
        return config, findings
    try:
        schema = Schema.load(plan_files.schema, thing=plan.schema_file)
        if config is not None:
            findings += [
                make_error("default.toml", f"{problem.key}: {problem.message}")
                for problem in default_problems(config, schema)
            ]
    except SteadError as exception:
        findings.append(make_error(plan.schema_file, exception.cause))
    return config, findings


def check_exports(plan: Plan, config: Mapping[str, object]) -> list[PlanFinding]:
    """Check that exported keys exist in default.toml and that exposed keys are valid ports."""
    findings = []
    for name, key in plan.exports.items():
        value = get_dotted_key(config, key)
        if value is None:
            findings.append(
                make_warning("default.toml", f"does not define {key}, which is exported as {name}")
            )
        if name in plan.exposes and not is_port(value):
            findings.append(
                make_error(
                    "default.toml",
                    f"{key} is exposed as {name}, so it must be a port (1 to 65535), not {value!r}",
                )
            )
    return findings


def check_image_ports(plan: Plan, config: Mapping[str, object]) -> list[PlanFinding]:
    return [
        make_error("default.toml", f"{key} is in [image] ports, so it must be a port of the host")
        for key in (plan.image and plan.image.ports) or ()
        if not is_port(get_dotted_key(config, key))
    ]


def check_literal_defaults(config: Mapping[str, object]) -> list[PlanFinding]:
    """Warn about template expressions in default values, which are never rendered."""
    return [
        make_warning(
            "default.toml",
            f"{key} is not rendered as a template, so the program receives {text!r} literally; "
            "move the expression to the file that uses the value",
            is_mistake=True,
        )
        for key, text in iter_strings(config)
        if TEMPLATE.search(text)
    ]


def iter_strings(value: Any, dotted_key: str = "") -> Iterator[tuple[str, str]]:
    """Yield (dotted key, string) for every string in a configuration.

    List items are reported under the key of the list.
    """
    if isinstance(value, str):
        yield dotted_key, value
    elif isinstance(value, Mapping):
        for name, child in value.items():
            yield from iter_strings(child, f"{dotted_key}.{name}" if dotted_key else name)
    elif isinstance(value, list):
        for child in value:
            yield from iter_strings(child, dotted_key)


def get_dotted_key(config: Mapping[str, object], key: str) -> Any:
    """Return the value at a dotted key, or None if it doesn't exist."""
    value: Any = config
    for part in key.split("."):
        if not isinstance(value, Mapping) or part not in value:
            return None
        value = value[part]
    return value


def is_port(value: Any) -> bool:
    """Return whether a value is a port number, either as an integer or as a string of digits."""
    if isinstance(value, str) and value.isascii() and value.isdigit() and len(value) < 6:
        value = int(value)
    return isinstance(value, int) and not isinstance(value, bool) and 0 < value < 65536


def check_probed_ports(
    plan: Plan, config: Mapping[str, object], plan_files: Folder
) -> list[PlanFinding]:
    """Warn about probes that hard-code a port although the service's port is configurable."""
    if plan.service is None:
        return []
    ports = {
        key: int(value)
        for key in plan.exports.values()
        if is_port(value := get_dotted_key(config, key))
    }
    plan_texts = [
        plan.service.run or "",
        plan_files.default_toml or "",
        *(
            data.decode("utf-8", "replace")
            for data in {**plan_files.hooks, **plan_files.config}.values()
        ),
    ]
    findings = []
    for name, probe in (("ready", plan.service.ready), ("health", plan.service.health)):
        if probe is None or not PROBES[probe.kind].address:  # This kind of probe has no address.
            continue
        match = PORT_IN_ADDRESS.search(probe.target)
        if match is None:
            continue
        probe_port = match[1]
        key = next((key for key, port in ports.items() if port == int(probe_port)), None)
        if key is not None:
            message = (
                f"hard-codes port {probe_port} and ignores changes to {key}: use {{{{cfg.{key}}}}}"
            )
        elif len(ports) == 1 and not any(probe_port in text for text in plan_texts):
            ((key, port),) = ports.items()
            message = (
                f"uses port {probe_port}, but the service exports {key} = {port}: "
                f"use {{{{cfg.{key}}}}}"
            )
        else:
            continue  # The probe probably uses a separate port on purpose.
        findings.append(make_warning(f"plan.toml [service.{name}]", message))
    return findings


def find_background_line(text: str) -> int | None:
    """Return the line number at which a run hook backgrounds the program, or None."""
    end = len(text)
    for number, line in reversed(list(enumerate(text.split("\n"), 1))):
        start = end - len(line)
        code = line.strip()
        if TRAILING_AMPERSAND.search(code):
            offset = start + line.rindex("&")
            # The ampersand counts only if it is outside quotes, comments and here-documents.
            # `places()` maps the start of each span to its syntactic context in the shell script.
            shell_context = places(text, [(offset, offset + 1)])[offset]
            return number if shell_context is ShellPlace.WORD else None
        if DAEMON_OPTION.search(code):
            return number
        if code and not TRIVIAL_COMMAND.match(code):
            return None  # This command runs in the foreground.
        end = start - 1
    return None


def check_environment(plan: Plan) -> list[PlanFinding]:
    """Warn about shell variables in environment values, which aren't expanded."""
    values = {**plan.environment, **plan.environment_push}
    # `in_place()` removes $prefix first, because that variable is expanded.
    return [
        make_warning(
            "plan.toml",
            f"{name} contains {match[0]}, which is not expanded; only $prefix is supported",
            is_mistake=SHELL_VARIABLE.search(value) is not None,
        )
        for name, value in values.items()
        if (match := re.search(r"\$\{?[A-Za-z_][A-Za-z0-9_]*\}?|\$\(", in_place(value, prefix="")))
    ]


def check_service(plan: Plan, plan_files: Folder, *, strict: bool) -> list[PlanFinding]:
    """Check that the [service] table and the hooks are consistent."""
    findings = []
    has_run_command = plan.service is not None and plan.service.run
    if has_run_command and "run" in plan_files.hooks:
        findings.append(
            make_error("plan.toml", "both [service] run and hooks/run are set; remove one of them")
        )
    if (
        strict
        and plan.service is not None
        and plan.image is None
        and not has_run_command
        and "run" not in plan_files.hooks
    ):
        findings.append(
            make_error("plan.toml", '[service] requires either run = "…" or a hooks/run file')
        )
    for hook, file in plan_files.hook_files.items():
        if hook in HOOKS:
            continue
        if hook in LEGACY_HOOKS and not strict:
            message = f"is a deprecated name: rename the hook to {LEGACY_HOOKS[hook]}"
            findings.append(make_warning(f"hooks/{file}", message))
            continue
        suggestion = LEGACY_HOOKS.get(hook) or find_nearest(hook, HOOKS)
        hint = (
            f", did you mean {suggestion!r}?"
            if suggestion
            else f"; valid hooks: {', '.join(HOOKS)}"
        )
        if hook == "reload":
            hint = " and never runs: rename it to 'reconfigure'"
        message = f"{hook!r} is not a hook{hint}"
        if strict:
            findings.append(make_error(f"hooks/{file}", message))
        else:  # A plan.sh may keep documents and other scripts beside its hooks.
            is_other_file = hook == "reload" or DOCUMENT_NAME.fullmatch(file) is not None
            is_misspelt = not is_other_file and suggestion not in (None, *plan_files.hook_files)
            findings.append(make_warning(f"hooks/{file}", message, is_mistake=is_misspelt))
    return findings


def check_templates(
    plan: Plan, plan_files: Folder, *, strict: bool, config: Mapping[str, object] | None = None
) -> list[PlanFinding]:
    """Compile all templates, and check the names they use and the quoting in hooks."""
    findings = []
    context = (
        {**build_example_context(plan), "cfg": config} if config is not None and strict else None
    )
    partials = {"config": plan_files.config.get, "config_install": plan_files.config_install.get}
    for file, data, is_hook in iter_templates(plan, plan_files):
        find_partial = partials.get(file.partition("/")[0])
        try:
            text = decode_text(data, subject=file)
        except FormatError as exception:
            findings.append(make_error(file, _describe_decoding_error(exception)))
            continue
        try:
            template = compile_template(
                text, name=file, strict=strict, hook=is_hook, find_partial=find_partial
            )
        except SteadError as exception:
            findings.append(make_error(file, exception.cause, _get_error_line(exception)))
            continue
        if plan.build.format != "stead":  # Habitat could not even install that format.
            findings += _check_habitat_support(text, file)
        if not strict:
            findings += _check_joined_lines(text, file)
        if context is not None:
            optional_binds = [name for name in plan.binds_optional if name in text]
            # With an undefined name, rendering would fail whichever binds are present.
            findings += check_undefined_names(template, context, file) or check_optional_binds(
                optional_binds, template, context, file
            )
        findings += _check_leader_guards(text, file)
        if is_hook:
            findings += check_shell_code(text, file, config)
    return findings


def check_reloadable_keys(plan: Plan, plan_files: Folder) -> Iterator[PlanFinding]:
    """Warn about `reload` keys in files that force a restart. The files must have no errors."""
    marks = sorted(Schema.load(plan_files.schema or "{}", thing=plan.schema_file).reloads())
    if not marks:
        return
    has_hook = "reconfigure" in plan_files.hooks
    for file, path, text in _iter_rendered_files(plan, plan_files):
        if not forces_restart(path, has_reconfigure_hook=has_hook):
            continue
        advice = "add a reconfigure hook that applies it"
        if path == RUN_IMAGE_HOOK:
            advice = "an image's addresses are set at its start, so remove the mark"
        elif forces_restart(path, has_reconfigure_hook=True):
            advice = "render it into a file in config/, and read that file here"
        uses = list_value_uses(text, name=file, find_partial=plan_files.config.get)
        for mark in marks:
            keys = ("cfg", *split_dotted_key(mark))
            if lines := [use.line for use in uses if use.depends_on(keys)]:
                message = (
                    f"{mark} is marked `reload`, but changing it restarts the service: {advice}"
                )
                yield make_warning(file, message, min(lines))


def _iter_rendered_files(plan: Plan, plan_files: Folder) -> Iterator[tuple[str, str, str]]:
    """Yield each template's location in the plan, its path on a host, and its text."""
    for hook, data in plan_files.hooks.items():
        file = f"hooks/{plan_files.hook_files[hook]}"
        yield file, f"hooks/{LEGACY_HOOKS.get(hook, hook)}", decode_text(data, subject=file)
    for name, data in plan_files.config.items():
        yield f"config/{name}", f"config/{name}", decode_text(data, subject=name)
    if plan.service is not None:
        yield "plan.toml [service] run", "hooks/run", plan.service.run or ""
        for name, process in plan.service.processes.items():
            yield f"plan.toml [process.{name}] run", f"hooks/{get_hook_name(name)}", process.run
    if plan.image is not None:
        for key in ("host", *(plan.image.ports or ["port"])):
            yield "plan.toml [image] ports", RUN_IMAGE_HOOK, f"{{{{cfg.{key}}}}}"


def _describe_decoding_error(exception: FormatError) -> str:
    if exception.data.get("binary"):
        return BINARY_FILE_MESSAGE
    return "; ".join(filter(None, (exception.cause, exception.next)))


def _check_habitat_support(text: str, file: str) -> list[PlanFinding]:
    """Warn about template features that Habitat's supervisor cannot render."""
    # Habitat's supervisor has no probes or additional processes, so it never renders these.
    if file.startswith(("plan.toml [service.", "plan.toml [process.")):
        return []
    _, unsupported_features = translate(text, name=file)
    return [
        make_warning(
            file,
            "only Stead can run this package: Habitat's supervisor does not support "
            f"{feature.message}",
            feature.line,
        )
        for feature in unsupported_features
    ]


def _check_joined_lines(text: str, file: str) -> list[PlanFinding]:
    """Warn about one tag that joins two lines, preferably one that changes their meaning."""
    numbers, lines = list(iter_joined_lines(text, name=file)), text.split("\n")
    for number in numbers:
        previous = _find_content_line(reversed(lines[: number - 1])) or ";"
        following = _find_content_line(lines[number:])
        is_separated = TERMINATED_LINE.fullmatch(previous) or (
            "#" not in previous and following.startswith((",", "}", "]"))
        )
        if not is_separated and not file.endswith(".json"):  # Line breaks mean nothing in JSON.
            return [make_warning(file, JOINED_LINES_WARNING, number, is_mistake=True)]
    return [make_warning(file, JOINED_LINES_WARNING, number) for number in numbers[:1]]


def _find_content_line(lines: Iterable[str]) -> str:
    """Return the first line that is neither blank nor a tag that joins lines, or ""."""
    return next((line for line in map(str.strip, lines) if line and not line.startswith("{{~")), "")


def _check_leader_guards(text: str, file: str) -> list[PlanFinding]:
    """Warn about expressions that use a group's leader without testing that there is one."""
    return [
        make_warning(
            file,
            f"{expression} is empty while there is no leader: wrap it in {{{{#if "
            f"{leader_of(expression)}}}}}",
            line,
        )
        for line, expression in untested_leaders(text, name=file)
    ]


def _is_single_word(tag: str, defaults: Mapping[str, object]) -> bool:
    """Return whether a tag outputs an IP address, a member's port, a number or a boolean."""
    path = tag.strip("{}~& \t\n")
    if path.startswith("cfg."):
        return isinstance(get_dotted_key(defaults, path.removeprefix("cfg.")), int | float)
    return ADDRESS_OR_PORT.fullmatch(path) is not None


def check_shell_code(
    text: str, file: str, defaults: Mapping[str, object] | None = None
) -> list[PlanFinding]:
    """Warn about a run hook that backgrounds its program, and about unquoted template values."""
    findings: list[PlanFinding] = []
    is_run_hook = file.startswith("hooks/run") or file.endswith("] run")
    if is_run_hook and (line := find_background_line(text)):
        message = (
            "the program runs in the background, so the supervisor cannot monitor it: "
            "run it in the foreground"
        )
        is_detached = text.split("\n")[line - 1].rstrip().endswith("&")  # An option is a guess.
        findings.append(make_warning(file, message, line, is_mistake=is_detached))
    for unquoted in unquoted_in_shell(text, name=file):
        if _is_single_word(unquoted.expression, defaults or {}):
            continue
        message = (
            f"{unquoted.expression} is not quoted for the shell: "
            "a value that contains a space or $ will break the command"
        )
        findings.append(make_warning(file, message, unquoted.line))
    return findings


def check_undefined_names(
    template: Template, context: Mapping[str, object], file: str
) -> list[PlanFinding]:
    """Warn about the first undefined name in a strict template.

    The service won't start until the configuration defines that name.
    """
    try:
        template.render(context)
    except TemplateError as exception:
        problem = str(exception.data.get("problem", ""))
        if exception.error_code == ErrorCode.UNDEFINED_TEMPLATE_NAME:
            message = f"{problem} in default.toml or by the supervisor; {exception.next}"
            return [make_warning(file, message, _get_error_line(exception))]
    except SteadError:
        pass  # Rendering with the default values exceeded a limit.
    return []


def check_optional_binds(
    names: Sequence[str], template: Template, context: Mapping[str, Any], file: str
) -> list[PlanFinding]:
    """Warn if a template uses an optional bind that is absent.

    This would prevent the service from starting. Because one bind may be the fallback for another,
    combinations of absent binds are tried too, smallest first.
    """
    subsets = (absent for size in range(1, len(names) + 1) for absent in combinations(names, size))
    for absent in islice(subsets, BIND_COMBINATIONS_MAX):
        try:
            template.render(
                {**context, "bind": {**context["bind"], **{name: AbsentBind() for name in absent}}}
            )
        except TemplateError as exception:
            expression = str(exception.data.get("expression", ""))
            message = _describe_absent_bind(expression, absent)
            return [make_warning(file, message, _get_error_line(exception))]
        except SteadError:
            pass  # Rendering with the default values exceeded a limit.
    return []


def _describe_absent_bind(expression: str, absent_binds: Sequence[str]) -> str:
    """Describe the failure of a template expression while the given binds are absent."""
    used_bind = next(
        (name for name in absent_binds if expression.startswith(f"bind.{name}.")), absent_binds[-1]
    )
    others = [name for name in absent_binds if name != used_bind]
    condition = ""
    if others:
        verb = "is" if len(others) == 1 else "are"
        condition = f" when {' and '.join(others)} {verb} also absent"
    return (
        f"fails without the optional bind {used_bind}{condition}: "
        f"wrap its values in {{{{#if bind.{used_bind}}}}}"
    )


def iter_templates(plan: Plan, plan_files: Folder) -> Iterator[tuple[str, bytes | str, bool]]:
    """Yield (file, text, is_hook) for every template in a plan and its directory."""
    for hook, data in plan_files.hooks.items():
        yield f"hooks/{plan_files.hook_files[hook]}", data, True
    for kind, files in (
        ("config", plan_files.config),
        ("config_install", plan_files.config_install),
    ):
        for name, data in files.items():
            yield f"{kind}/{name}", data, False
    if plan.service is not None:
        if plan.service.setup:
            yield "plan.toml [service] setup", plan.service.setup, True
        if plan.service.run:
            # Don't reword these locations. The template checks use them to decide which rules
            # apply.
            yield "plan.toml [service] run", plan.service.run, True
        for key, probe in (("ready", plan.service.ready), ("health", plan.service.health)):
            if probe is not None and probe.kind in POLLED_KINDS:
                yield f"plan.toml [service.{key}]", probe.target, PROBES[probe.kind].is_command
        for name, process in plan.service.processes.items():
            yield f"plan.toml [process.{name}] run", process.run, True


def raise_on_errors(findings: list[PlanFinding], directory: Path) -> list[PlanFinding]:
    """Raise PlanError if any finding is an error. Otherwise, return the warnings."""
    errors = [finding for finding in findings if finding.severity is Severity.ERROR]
    if not errors:
        return findings
    data = [
        {"file": finding.file, "line": finding.line, "message": finding.message}
        for finding in errors
    ]
    if len(errors) == 1:
        (finding,) = errors
        location = str(directory / finding.file)
        if finding.line:
            location += f":{finding.line}"
        raise PlanError(
            location, finding.message, next=f"stead plan check {directory}", problems=data
        )
    listing = "".join(f"\n  {finding}" for finding in errors)
    raise PlanError(
        str(directory),
        f"{len(errors)} problems{listing}",
        next=f"stead plan check {directory}",
        problems=data,
    )
