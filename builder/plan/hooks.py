"""Prepare the hooks and templates in a plan directory for packaging.

A hook is a script that the supervisor runs at a specific point in a service's lifecycle. The plan's
`run` command becomes the run hook. The command of each additional process becomes a hook that only
Stead runs.

Templates are translated for Habitat's supervisor by `hart/template/habitat.py`. Those that can't be
translated are recorded, because only Stead can run such a package.
"""

from __future__ import annotations

import re
from dataclasses import replace

from builder.plan import connection_script
from builder.plan.folder import Folder
from builder.plan.initial_data import SHELL_SHEBANG, prepend_data_setup
from builder.plan.model import Plan
from hart.image.settings import RUN_IMAGE
from hart.runtime.processes import PROCESS_HOOK_PREFIX, get_hook_name
from hart.template.habitat import translate
from steadlib.errors import PlanError

EXPORT_ENV_TABLE = connection_script.EXPORT_ENV_TABLE


def prepare_for_packaging(plan: Plan, plan_files: Folder) -> Folder:
    """Return the plan's files as they will be packaged. The templates must be valid."""
    if plan.service is None and not (
        plan_files.hooks or plan_files.config or plan_files.config_install
    ):
        return plan_files
    hooks = dict(plan_files.hooks)
    if plan.service is not None and plan.service.run:
        hooks["run"] = render_run_hook(plan.service.run).encode()
    if plan.image is not None:
        script = f"exec {RUN_IMAGE}"
        if plan.service is None or plan.service.connections is None:
            script = f"{connection_script.EXPORT_OPTIONAL_ENV_TABLE}\n{script}"
        hooks.setdefault("run", render_run_hook(script).encode())
    processes = plan.service.processes if plan.service is not None else {}
    hooks |= {
        get_hook_name(name): render_run_hook(process.run).encode()
        for name, process in processes.items()
    }
    hooks = {name: _prepend_preamble(plan, name, text) for name, text in hooks.items()}
    hooks |= connection_script.render_probe_scripts(plan)
    data_paths = plan.service.data if plan.service is not None else ()
    if data_paths and processes:
        # An init hook ensures that the data is seeded before any process starts.
        hooks.setdefault("init", b"#!/bin/sh\n")
    if data_paths:
        hooks = {
            name: prepend_data_setup(name, text.decode(), data_paths).encode()
            for name, text in hooks.items()
        }
    stead_only_reasons: list[
        str
    ] = []  # The reasons why Habitat's supervisor can't run the package.

    def translate_files(files: dict[str, bytes], directory: str) -> dict[str, bytes]:
        result = {}
        for name, data in files.items():
            if name.startswith(
                PROCESS_HOOK_PREFIX
            ):  # Only Stead runs the hook of an additional process.
                result[name] = data
                continue
            text, unsupported_features = translate(data.decode(), name=f"{directory}/{name}")
            stead_only_reasons.extend(
                f"{directory}/{name}:{feature.line}: {feature.message}"
                for feature in unsupported_features
            )
            result[name] = text.encode()
        return result

    if plan.image is not None:
        stead_only_reasons.append("[image]: Habitat's supervisor does not run images")
    if "release" in hooks:
        stead_only_reasons.append("hooks/release: Habitat's supervisor does not run this hook")
    return replace(
        plan_files,
        hooks=translate_files(hooks, "hooks"),
        config=translate_files(plan_files.config, "config"),
        config_install=translate_files(plan_files.config_install, "config_install"),
        stead_only=tuple(stead_only_reasons),
    )


def _prepend_preamble(plan: Plan, hook: str, script: bytes) -> bytes:
    process = hook.removeprefix(PROCESS_HOOK_PREFIX) if hook.startswith(PROCESS_HOOK_PREFIX) else ""
    preamble = connection_script.render_preamble(plan, process)
    if not preamble or hook in ("install", "uninstall"):  # These hooks run without a service.
        return script
    text = script.decode()
    shebang = SHELL_SHEBANG.match(text)
    if shebang is None and text.startswith("#!"):
        raise PlanError(
            f"hooks/{hook}",
            "must be a shell script to receive [connections] and [service] setup",
            next="start it with #!/bin/sh, and run the program from there",
        )
    head = shebang[0] if shebang else ""
    return (head + preamble + text.removeprefix(head)).encode()


# Matches quoted text and template expressions, in which a separator doesn't end a command. A
# template block can expand to anything.
QUOTED_OR_TEMPLATE = re.compile(
    r"""\{\{\{?[~{]*\s*(?P<block>[#^/]|else\b)?.*?\}\}\}?|'[^']*'|"(?:[^"\\]|\\.)*"|\\.""",
    re.DOTALL,
)
COMMAND_SEPARATOR = re.compile(r"\n|;|\||<<|(?<![<>])&")
LEADING_ASSIGNMENTS = re.compile(r"\s*(?:[A-Za-z_][A-Za-z0-9_]*=[^\s()`\0]*\s+)*")
# Matches the start of a command that `exec` can't precede: a shell keyword or builtin, a further
# assignment, a subshell or the end of the text.
SHELL_CONSTRUCT = re.compile(
    r"(?:exec|if|for|while|until|case|time|eval|command|cd|export|set|trap|\.|:|!|\[+|\{)(?:\s|\Z)|\0*\s*[A-Za-z_][A-Za-z0-9_]*=|\(|\Z"
)


def render_run_hook(run: str) -> str:
    """Return the contents of hooks/run for a plan's `run` command.

    A single command is prefixed with `exec` so that it receives signals. A script is left
    unchanged.
    """
    body = run.strip("\n")
    if body.startswith("#!"):
        return body + "\n"
    return f"#!/bin/sh\nexec 2>&1\n{insert_exec(body)}\n"


def insert_exec(body: str) -> str:
    """Insert `exec` before the program in a single command, after any variable assignments.

    Return anything other than a single command unchanged.
    """
    # Mask the text without changing its length: NUL for template blocks, and "x" for the rest.
    masked = QUOTED_OR_TEMPLATE.sub(
        lambda match: ("\0" if match["block"] else "x") * len(match[0]), body
    )
    if COMMAND_SEPARATOR.search(masked):
        return body
    assignments = LEADING_ASSIGNMENTS.match(masked)
    start = assignments.end() if assignments else 0
    if SHELL_CONSTRUCT.match(masked, start):
        return body
    return f"{body[:start]}exec {body[start:]}"
