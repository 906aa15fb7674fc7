"""Report the secrets that were kept out of a package, although its service may need them.

- A variable of a production `.env` file is needed unless it gets a value in another way. Whether
  the code names it does not matter, because libraries and settings files read variables too.
- A file is needed only if a framework reads it by convention, or if the application's code, its
  production settings, a default, a hook or a template names it outside a comment.
  Repositories often have credentials for tests and development tools.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from pathlib import PurePosixPath
from typing import Final

from builder.build_state import Session
from builder.detect.application import TEST_PATH
from builder.detect.file_names import SOURCE_SUFFIXES
from builder.detect.reader import SKIPPED_DIRECTORIES, read_source_text
from builder.execution.faults import Fault
from builder.inputs.scope import walk_filtered
from builder.plan.checks import check_config, iter_strings
from builder.plan.folder import Folder
from builder.plan.model import Service
from builder.source.folder import abbreviate_names
from builder.source.sent_checkout import read_withheld_secrets
from builder.steps.secret_removal.comments import strip_code_comments, strip_template_comments
from builder.steps.secret_removal.conventional_files import SETTINGS_PATH, is_read_by_convention
from builder.steps.secret_removal.public_part import (
    SETTINGS_FILES,
    TOOL_CONFIG_FILES,
    find_env_secrets,
    is_env_file,
)
from builder.steps.secret_removal.redact_copies import RedactionResult, advise_packaging
from hart.config import dotenv
from hart.config.schema import Schema
from hart.config.secret_names import is_session_key
from hart.template.habitat import restore
from steadlib.files import translate_os_errors

PRODUCTION_WORDS: Final = frozenset({"prod", "production"})  # As in `.env.production`.
# Rails reads these files without being told to, unless RAILS_MASTER_KEY is set.
RAILS_KEY_FILES: Final = ("config/master.key", "config/credentials/production.key")
TOOL_CODE: Final = re.compile(r"\.config\.[cm]?[jt]s$|\.sh$")  # Such as vite.config.js.
# Captures the key in a value that is only one setting, such as `{{sh cfg.mail_token}}`.
SETTING_VALUE: Final = re.compile(r"""["']?\{\{\{?\s*(?:sh\s+)?cfg\.([\w.-]+)\s*\}\}""")


def report_needed_secrets(session: Session, redaction: RedactionResult) -> bool:
    """Report one fault for all of the secrets that the service lacks. Return whether it does."""
    service = session.plan.service
    if service is None:
        return False
    scripts = _read_scripts(session.plan_files)
    variables = dict(_iter_removed_variables(session, redaction))
    missing_keys = _find_missing_keys(session, service, scripts, list(variables))
    problems = []
    if missing_keys:
        sources = sorted({variables[name] for name in missing_keys})
        problems.append(
            f"the service does not get {', '.join(missing_keys)}, because Stead keeps the secrets "
            f"in {abbreviate_names(sources)} out of the package; "
            f"{_advise_variables(session, service, scripts, missing_keys)}; "
            "if a value is only for development, remove it from that file"
        )
    if files := _list_used_files(session, redaction, scripts):
        problems.append(
            f"the service uses {abbreviate_names(files)}, but Stead keeps credentials out of the "
            "package; store the content as a secret, such as a [secret] table of the fleet file, "
            "and read it from a variable or a template; if a file is only for development, remove "
            f"it from Git; if it is public, {advise_packaging(files[0], session.plan.folders)}"
        )
    if problems:
        session.reporter.fault(Fault.OMITTED_SECRETS, "; also, ".join(problems))
    return bool(problems)


def _read_scripts(folder: Folder) -> str:
    """Return the hooks, which include the plan's commands, and the templates, without comments."""
    files = (*folder.hooks.values(), *folder.config.values())
    texts = (restore(data.decode("utf-8", "replace")) for data in files)
    return "\n".join(map(strip_template_comments, texts))


def _iter_removed_variables(
    session: Session, redaction: RedactionResult
) -> Iterator[tuple[str, str]]:
    """Yield each variable whose production value was removed, with the file that has the value."""
    withheld = read_withheld_secrets(session.plan_location.application)
    for name in redaction.changed:
        path = session.plan_location.application / name
        if _is_production_env_file(path.name) and not TEST_PATH.search(name):
            with translate_os_errors(path):
                secrets = find_env_secrets(path.read_text("utf-8", "replace"))
            yield from ((variable, name) for variable in (*secrets, *withheld.get(path, ())))
    yield from (("RAILS_MASTER_KEY", name) for name in redaction.removed if name in RAILS_KEY_FILES)


def _is_production_env_file(name: str) -> bool:
    names_production = not PRODUCTION_WORDS.isdisjoint(name.split("."))
    return name == ".env" or (is_env_file(name) and names_production)


def _find_missing_keys(
    session: Session, service: Service, scripts: str, variables: Sequence[str]
) -> dict[str, str]:
    """Map each variable that gets no value to the configuration key that would supply it."""
    plan_variables = {
        *session.plan.environment,
        *(service.connections or ()),
        *(name for process in service.processes.values() for name in process.connections),
    }
    filled_keys = _list_filled_keys(session)
    missing_keys = {}
    for name in variables:
        if name in plan_variables or session.options.sets(name):
            continue
        assigned_values = re.findall(rf"(?<![\w-]){re.escape(name)}=(.*)", scripts)
        settings = [match[1] for match in map(SETTING_VALUE.match, assigned_values) if match]
        is_computed = len(settings) < len(assigned_values)
        keys = [*settings, f"env.{name}"]
        if not is_computed and filled_keys.isdisjoint(keys):
            missing_keys[name] = keys[0]
    return missing_keys


def _list_filled_keys(session: Session) -> set[str]:
    """Return the keys that have a value, that the deployment generates, or that it asks for."""
    defaults = check_config(session.plan, session.plan_files)[0] or {}
    keys = {*session.options.provided_keys, *(key for key, text in iter_strings(defaults) if text)}
    if session.plan_files.schema:
        schema = Schema.load(session.plan_files.schema, thing=session.plan.schema_file)
        keys.update(problem.key for problem in schema.check(defaults) if problem.is_missing)
        if session.options.generates_secrets:
            keys.update(filter(is_session_key, schema.secrets()))
    return keys


def _advise_variables(
    session: Session, service: Service, scripts: str, keys: Mapping[str, str]
) -> str:
    if group := session.options.service_group:
        prefix = group.partition(".")[0]
        tables = (
            f'[secret.{prefix}_{re.sub(r"\W", "_", name).lower()}] with keys = ["{group}:{key}"]'
            for name, key in keys.items()
        )
        advice = f"add to the fleet file {' and '.join(tables)}"
    else:
        advice = f"store {', '.join(keys.values())} as secrets, with `stead set` or [secret] tables"
    passes_env = service.connections is not None or "cfg.env" in scripts
    env_names = [name for name, key in keys.items() if key == f"env.{name}"]
    if passes_env or not env_names:
        return advice
    if not session.plan_location.is_shell:
        return f"{advice}, and add an empty [connections] table to plan.toml, which passes them on"
    exports = " ".join(f"{name}={{{{sh cfg.env.{name}}}}}" for name in env_names)
    return f"{advice}, and add `export {exports}` to the run hook"


def _list_used_files(session: Session, redaction: RedactionResult, scripts: str) -> list[str]:
    files = [
        name
        for name in redaction.removed
        if not _is_for_tools(name) and name not in RAILS_KEY_FILES
    ]
    if not files:
        return []
    sources = _list_sources(session)
    code = _read_code(session, sources)
    settings = "\n".join([scripts, *_iter_settings(session, sources)])
    return [
        name
        for name in files
        if _is_used(PurePosixPath(name).name, settings, code)
        or is_read_by_convention(name, _iter_uncommented(code))
    ]


def _list_sources(session: Session) -> list[str]:
    """Return the application's files, without tests and development tools."""
    application = session.plan_location.application
    paths = walk_filtered(application, session.options.output_dirs)
    names = (str(path.relative_to(application)) for path in paths)
    return [
        name
        for name in names
        if not (TEST_PATH.search(name) or TOOL_CODE.search(name))
        and SKIPPED_DIRECTORIES.isdisjoint(name.split("/"))
    ]


def _read_code(session: Session, sources: Sequence[str]) -> dict[str, str]:
    return {
        name: _read_source(session, name)
        for name in sources
        if PurePosixPath(name).suffix in SOURCE_SUFFIXES
    }


def _read_source(session: Session, name: str) -> str:
    return read_source_text(session.plan_location.application / name)[0] or ""


def _iter_settings(session: Session, sources: Sequence[str]) -> Iterator[str]:
    """Yield the text of the production settings, except for values that the deployment replaces."""
    defaults = check_config(session.plan, session.plan_files)[0] or {}
    provided_keys = session.options.provided_keys
    yield from (text for key, text in iter_strings(defaults) if key not in provided_keys)
    yield from session.plan.environment.values()
    for name in sources:
        if _is_production_env_file(PurePosixPath(name).name):
            values = dotenv.read(_read_source(session, name)).values
            yield from (text for key, text in values.items() if not session.options.sets(key))
        elif SETTINGS_PATH.fullmatch(name):
            yield strip_template_comments(_read_source(session, name))


def _iter_uncommented(code: Mapping[str, str]) -> Iterator[str]:
    return (strip_code_comments(text, PurePosixPath(path).suffix) for path, text in code.items())


def _is_for_tools(path: str) -> bool:
    name = PurePosixPath(path).name.lower()
    is_setting = TOOL_CONFIG_FILES.fullmatch(name) or SETTINGS_FILES.fullmatch(name)
    return bool(is_setting or TEST_PATH.search(path))


def _is_used(name: str, scripts: str, code: Mapping[str, str]) -> bool:
    pattern = re.compile(rf"(?<![\w-]){re.escape(name)}(?![\w-]|\.\w)")
    texts = _iter_uncommented({path: text for path, text in code.items() if name in text})
    return bool(pattern.search(scripts)) or any(map(pattern.search, texts))
