"""Find the secrets that were kept out of a package, although its service uses them.

Repositories often have credentials for tests and development tools. A secret counts as used only if
the application's other code names it, or, for a file, if a hook or a template does.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from pathlib import PurePosixPath
from typing import Final

from builder.build_state import Session
from builder.detect.application import TEST_PATH
from builder.detect.file_names import SOURCE_SUFFIXES
from builder.detect.reader import SKIPPED_DIRECTORIES, read_source_text
from builder.inputs.scope import walk_filtered
from builder.steps.secret_removal.public_part import (
    SETTINGS_FILES,
    TOOL_CONFIG_FILES,
    find_env_secrets,
)
from builder.steps.secret_removal.redact_copies import RedactionResult
from steadlib.files import translate_os_errors

PRODUCTION_ENV_FILES: Final = (".env", ".env.prod", ".env.production")
TOOL_CODE: Final = re.compile(r"\.config\.[cm]?[jt]s$|\.sh$")  # Such as vite.config.js.


def list_needed_secrets(session: Session, redaction: RedactionResult) -> list[str]:
    """Return the removed files and variables that the service uses, and that nothing replaces."""
    if session.plan.service is None:
        return []
    code, folder = _read_code(session), session.plan_files
    templates = [
        data.decode("utf-8", "replace")
        for data in (*folder.hooks.values(), *folder.config.values())
    ]
    plan_texts = [*templates, session.plan_text, folder.default_toml or "", folder.schema or ""]
    files = [
        name
        for name in redaction.removed
        if not _is_for_tools(name) and _is_named(PurePosixPath(name).name, [*code, *templates])
    ]
    variables = [
        name
        for name in _iter_removed_variables(session, redaction)
        if _is_named(name, code)
        and not _is_named(name, plan_texts)
        and not session.options.sets(name)
    ]
    return list(dict.fromkeys([*files, *variables]))


def _read_code(session: Session) -> list[str]:
    """Return the application's source code, without that of tests and development tools."""
    application = session.plan_location.application
    paths = walk_filtered(application, session.options.output_dirs)
    names = (str(path.relative_to(application)) for path in paths if path.suffix in SOURCE_SUFFIXES)
    return [
        read_source_text(application / name)[0] or ""
        for name in names
        if not (TEST_PATH.search(name) or TOOL_CODE.search(name))
        and SKIPPED_DIRECTORIES.isdisjoint(name.split("/"))
    ]


def _iter_removed_variables(session: Session, redaction: RedactionResult) -> Iterator[str]:
    for name in redaction.changed:
        path = session.plan_location.application / name
        if path.name in PRODUCTION_ENV_FILES and not TEST_PATH.search(name):
            with translate_os_errors(path):
                yield from find_env_secrets(path.read_text("utf-8", "replace"))


def _is_for_tools(path: str) -> bool:
    name = PurePosixPath(path).name.lower()
    is_setting = TOOL_CONFIG_FILES.fullmatch(name) or SETTINGS_FILES.fullmatch(name)
    return bool(is_setting or TEST_PATH.search(path))


def _is_named(name: str, texts: Iterable[str]) -> bool:
    pattern = re.compile(rf"(?<![\w-]){re.escape(name)}(?![\w-])")
    return any(map(pattern.search, texts))
