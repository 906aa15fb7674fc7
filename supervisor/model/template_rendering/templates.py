"""Load and render a package's templates.

All templates are rendered before any file is written, so a failing template changes nothing.
Symlinks are not followed out of the package. hart/runtime/service_dir.py writes the files.
"""

from __future__ import annotations

import codecs
import errno
import hashlib
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

from msgspec import Struct

from hart.editor_files import is_editor_file
from hart.image.host_names import get_relay_path, render_is_local
from hart.runtime.legacy_hooks import LEGACY_HOOKS
from hart.runtime.processes import PROCESS_HOOK_PREFIX
from hart.runtime.restart_files import RUN_FILES
from hart.template.engine import Template, compile_template
from hart.template.joined_lines import JOINED_LINES_WARNING, find_joined_line
from steadlib.errors import LimitError, SteadError, TemplateError
from steadlib.files import is_absent, translate_os_errors
from steadlib.limits import MIB, TEMPLATES_MAX
from supervisor.model.lifecycle.processes import make_token_key
from supervisor.model.template_rendering.core.context import reads_peers
from supervisor.model.template_rendering.hook_names import HOOK_NAMES

TEMPLATE_FILE_MAX: Final = 1 * MIB  # The maximum size of one template.
LEADER_TERM: Final = "LEADER_TERM"  # The environment variable that holds the leader's lease token.
# The variable that tells a leader's hooks that the members of earlier terms may be lost.
RECOVERY_TERM: Final = "GROUP_RECOVERY_TERM"
# The variable that tells hooks that the leader of a term has not failed, but is handing over.
HANDOVER_TERM: Final = "GROUP_HANDOVER_TERM"
# The variable that tells a leader's hooks that the electors store its note.
GROUP_KEEPS_NOTE: Final = "GROUP_KEEPS_NOTE"
GROUP_FOUNDER: Final = "GROUP_FOUNDER"  # The variable that lets a leader create the group's data.
GROUP_HAS_SERVED: Final = "GROUP_HAS_SERVED"  # The variable that says whether a cluster exists.


class Templates(Struct, frozen=True):
    """A package's compiled templates and its non-template `run` file.

    The templates are keyed by their target path in the service directory.
    """

    templates: Mapping[str, Template]
    run_file: bytes | None
    uses_peers: bool = True  # Whether any template may read other members of the service's group.
    membership_paths: frozenset[str] = frozenset()  # See core/membership.py.

    @property
    def hooks(self) -> frozenset[str]:
        return frozenset(
            path.removeprefix("hooks/") for path in self.templates if path.startswith("hooks/")
        )

    @property
    def uses_founder(self) -> bool:
        return self.init_mentions(GROUP_FOUNDER)

    @property
    def uses_note(self) -> bool:
        return any(template.mentions(GROUP_KEEPS_NOTE) for template in self.templates.values())

    def init_mentions(self, variable: str) -> bool:
        init = self.templates.get("hooks/init")
        return init is not None and init.mentions(variable)

    def uses_relay(self, bind: str) -> bool:
        return any(template.mentions(get_relay_path(bind)) for template in self.templates.values())

    def prefers_loopback(self, bind: str) -> bool:
        condition = render_is_local(f"bind.{bind}.first")
        return any(template.mentions(condition) for template in self.templates.values())

    def may_read(self, *keys: str) -> bool:
        return any(template.may_read(*keys) for template in self.templates.values())

    def render(
        self, context: Mapping[str, object], membership: Mapping[str, object] | None = None
    ) -> dict[str, bytes]:
        """Return the rendered files by path, or raise TemplateError or LimitError.

        For the files in `membership_paths`, `membership` overrides the context.
        Nothing is written to disk.
        """
        replaced = {**context, **(membership or {})}
        rendered = {
            path: template.render(replaced if path in self.membership_paths else context).encode()
            for path, template in self.templates.items()
        }
        run = rendered.get("hooks/run", self.run_file)
        if run is None:
            raise TemplateError("service", "has neither a run hook nor a run file")
        return rendered | {"run": run}


def load_templates(package: Path, *, config_from: Path | None, strict: bool) -> Templates:
    """Read and compile the templates in a package's `hooks/` and `config/`.

    If `config_from` is given, read them from that plan directory instead, for development.
    """
    source = config_from or package

    def compile_file(file: Path, *, hook: bool = False) -> Template:
        text = _read(file, hook=hook)
        return compile_template(
            text,
            name=str(file),
            strict=strict,
            hook=hook,
            find_partial=None if hook else find_partial,
        )

    def find_partial(name: str) -> str | None:
        file = source / "config" / name
        return _read(file) if file in config_files else None

    def list_templates(subdirectory: str) -> list[Path]:
        return [
            file
            for file in _list_files(source / subdirectory)
            if config_from is None or not is_editor_file(file.name)
        ]

    config_files = list_templates("config")
    templates = {}
    # In a plan directory, a hook may have a file extension, as in `run.sh`.
    hook_files = {
        file.name.split(".")[0] if config_from is not None else file.name: file
        for file in list_templates("hooks")
        if file.parent == source / "hooks"
    }
    for legacy_name, name in LEGACY_HOOKS.items():
        if legacy_name in hook_files:
            hook_files.setdefault(name, hook_files[legacy_name])
    for name, file in hook_files.items():
        if name in HOOK_NAMES - {"install", "uninstall"} or name.startswith(PROCESS_HOOK_PREFIX):
            templates[f"hooks/{name}"] = compile_file(file, hook=True)
    for file in config_files:
        path = f"config/{file.relative_to(source / 'config')}"
        templates[path] = compile_file(file)
    run = package / "run"
    run_file = (
        run.read_bytes() if run.is_file() and run.stat().st_size <= TEMPLATE_FILE_MAX else None
    )
    return Templates(templates, run_file, any(map(reads_peers, templates.values())))


def template_paths(package: Path) -> set[str]:
    """Return the output paths of a package's templates within the service directory."""
    paths = {str(file.relative_to(package)) for file in _list_template_files(package)}
    return paths | {
        f"hooks/{name}" for legacy, name in LEGACY_HOOKS.items() if f"hooks/{legacy}" in paths
    }


def list_joined_line_warnings(package: Path) -> list[str]:
    """Return a warning for each template that joins lines which Habitat 1.6 keeps apart."""
    warnings = []
    for file in _list_template_files(package):
        with suppress(SteadError):  # The service's start reports an invalid template.
            if line := find_joined_line(_read(file), name=str(file)):
                warnings.append(f"{file.relative_to(package)}:{line}: {JOINED_LINES_WARNING}")
    return warnings


def _list_template_files(package: Path) -> list[Path]:
    return [*_list_files(package / "hooks"), *_list_files(package / "config")]


def _list_files(directory: Path) -> list[Path]:
    """Return the regular files below a directory, sorted and without symlinks.

    Raise StorageError if the directory exists but cannot be read.
    """
    if is_absent(directory):
        return []
    paths = []
    with translate_os_errors(directory):
        if not directory.is_dir():
            raise NotADirectoryError(errno.ENOTDIR, "is not a directory, or is a broken symlink")
        for path in directory.rglob("*"):
            if path.is_file() and not path.is_symlink():
                paths.append(path)
            if len(paths) > TEMPLATES_MAX:
                raise LimitError(str(directory), f"has more than {TEMPLATES_MAX} templates")
    return sorted(paths)


def _read(file: Path, *, hook: bool = False) -> str:
    """Read a template.

    A hook's byte order mark is removed, because it would prevent the kernel from finding the
    interpreter.
    """
    with translate_os_errors(file), file.open("rb") as source:
        raw = source.read(TEMPLATE_FILE_MAX + 1)
    if len(raw) > TEMPLATE_FILE_MAX:
        raise LimitError(str(file), f"is larger than {TEMPLATE_FILE_MAX} bytes")
    try:
        return (raw.removeprefix(codecs.BOM_UTF8) if hook else raw).decode()
    except UnicodeDecodeError:
        raise TemplateError(
            str(file),
            "is not UTF-8 text",
            next=(
                "move binary files elsewhere in the package and reference them as {{pkg.path}}/NAME"
            ),
        ) from None


def compute_file_digests(rendered: Mapping[str, bytes], *, term: int = 0) -> dict[str, str]:
    """Return the file digests that restart_or_reload.py compares.

    The `run` file is omitted if it is a copy of the run hook.

    `term` is the leader's lease token, which the process receives as LEADER_TERM. The environment
    of a running process cannot change, so the token is included in the digest of a run hook that
    mentions the variable. For the hook of an additional process, the token gets a separate entry
    (see `make_token_key`), so that it does not restart the main process.
    """
    digests = {}
    for path, content in rendered.items():
        if path != "run" or "hooks/run" not in rendered:
            uses_term = term and LEADER_TERM.encode() in content
            if uses_term and path.startswith(f"hooks/{PROCESS_HOOK_PREFIX}"):
                digests[make_token_key(path)] = str(term)
            suffix = f"{LEADER_TERM}={term}".encode() if uses_term and path in RUN_FILES else b""
            digests[path] = hashlib.blake2b(content + suffix, digest_size=16).hexdigest()
    return digests
