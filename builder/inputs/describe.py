"""Describe the inputs of a build before it starts, and check them again when it has finished."""

from __future__ import annotations

import os
import re
import shutil
from collections.abc import Collection, Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from builder.execution.deps import ResolvedDependencies
from builder.execution.environment import HOST_PATH
from builder.execution.host_tools.tool_versions import read_tool_versions
from builder.execution.options import Options
from builder.execution.sandbox.host import find_bubblewrap
from builder.execution.sandbox.passed_variables import select_passed_variables
from builder.inputs import host_files
from builder.inputs.core.description import Description, FileState, hash_value, list_changes
from builder.inputs.files import list_files, read_git_state, read_state, stat_directories
from builder.inputs.scope import find_scope, read_steps, resolve
from builder.plan.folder import PlanPlace
from builder.plan.model import BUILDER_FORMAT, Plan
from builder.plan.private_names import find_exclusion_reason
from builder.source.cache import sha256_of
from builder.source.folder import PRIVATE_REASONS, select_files
from builder.source.sent_checkout import read_withheld_secrets
from hart.image.build_values import locate_files
from steadlib.errors import LimitError, NotFoundError, SteadError
from steadlib.files import translate_os_errors
from steadlib.version import VERSION

# These variables select the route of a download, not its content.
PROXY_VARIABLES: Final = ("ALL_PROXY", "FTP_PROXY", "HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY")


class BuildInputs:
    """The inputs of one build, as they were when it started.

    Builds with different values of `purpose` do not share cache entries. `without` lists
    subdirectories of the plan directory that are inputs only if the steps name them.
    """

    def __init__(
        self,
        place: PlanPlace,
        plan: Plan,
        resolved: ResolvedDependencies,
        options: Options,
        *,
        purpose: str = "build",
        without: Collection[Path] = (),
    ) -> None:
        self._place = place
        self._plan = plan
        self._options = options
        self._without = [resolve(path) for path in without]
        secrets = plan.image.secrets.values() if plan.image else ()
        self.secret_files = set(locate_files(secrets, place.application).values())
        self.name = f"{plan.origin}.{plan.name}.{options.target}.{purpose}"
        self.scope = find_scope(place, plan, options.output_dirs)
        self.is_sandboxed = options.sandbox and (
            options.requires_sandbox or bool(find_bubblewrap(options.root, options.environ).program)
        )
        settings = _read_settings(place, plan, resolved, options)
        settings |= {"purpose": purpose, "sandbox": f"{options.sandbox} {self.is_sandboxed}"}
        search_path = options.environ.get("PATH") or HOST_PATH
        steps = read_steps(place, plan)
        settings |= _stamp_programs(steps, search_path)
        patterns = host_files.find_copied_patterns(steps, is_sandboxed=self.is_sandboxed)
        for lock in plan.locks:
            if lock.interpreter:  # The build copies this machine's Python and its libraries.
                patterns.add(host_files.LINKER_CACHE)
                settings |= _stamp_programs(f"python3 python{lock.python or ''}", search_path)
        settings |= {f"host file {path}": host_files.stamp_files(path) for path in patterns}
        # The digests of the inputs that become known only during the build, by path.
        self.host_files: dict[str, str] = {}
        tools = read_tool_versions(steps, search_path, options.root)
        tools |= {str(tool.declared_ident): tool.identity for tool in resolved.host_tools}
        self.description = self._refresh(
            Description(files={}, settings=settings, tools=tools, unknown=self.scope.unknown)
        )
        self._expected = self.description  # This includes the build's own corrections.

    def add_host_file(self, path: str) -> None:
        """Record a file that the build copies from this machine, or would copy if it existed."""
        if path not in self.host_files:
            self.host_files[path] = host_files.hash_host_file(path)

    def mark_unknown(self, reason: str) -> None:
        """Keep this build out of the cache."""
        self.description = replace(self.description, unknown=reason)

    def list_edits(self) -> list[str]:
        """Return the inputs that have changed since the build started."""
        before = self._expected
        try:
            after = self._refresh(before)
        except SteadError as error:
            return [error.thing]
        changes = list_changes(before.entries, after.entries)
        if after.unknown != before.unknown:
            return [after.unknown]
        # An edit counts even if it was undone, except where steps rewrite their own output.
        is_read_only = self.is_sandboxed and self._plan.build.network is not None
        writable = set() if is_read_only else self.scope.working_dirs
        application = resolve(self._place.application)
        return changes or [
            f"file {name}"
            for name, file in after.files.items()
            if file.stamp != before.files[name].stamp
            and writable.isdisjoint(resolve(application / name).parents)
        ]

    @contextmanager
    def updating_after_correction(self) -> Iterator[None]:
        """Update the description after a block in which the build itself corrects the plan.

        A temporary plan keeps its key, because the next build generates the uncorrected plan again.
        """
        is_unchanged = not self.list_edits()
        yield
        if is_unchanged:
            self._expected = self._refresh(self.description)
            if not self._place.detected:
                self.description = self._expected

    def _refresh(self, previous: Description) -> Description:
        """Return a description with the current state of the files and of Git."""
        application = resolve(self._place.application)
        settings = dict(previous.settings)
        if self.scope.reads_git:
            settings["Git state"] = read_git_state(self.scope.project)
        unknown = previous.unknown
        try:
            paths = list_files(self.scope, self._without)
        except LimitError as error:
            paths, unknown = {}, f"{error.thing} {error.cause}"
        selected = [
            path
            for source in self._plan.folders
            for path in select_files(
                source,
                application,
                without=[*map(resolve, self._options.output_dirs)],
                complete=self._options.chosen,
            ).files
        ]
        # Whether Git tracks or ignores a file decides whether the file is copied.
        settings["list of source files"] = hash_value(
            [self._name(path, application) for path in selected]
        )
        if self._plan.image and selected:  # COPY preserves the modes of directories.
            directories = stat_directories(selected, application)
            settings["modes of source directories"] = hash_value(
                {name: status.st_mode for name, status in directories.items()}
            )
        files = dict(self._read_files(paths | dict.fromkeys(selected, True), previous))
        return replace(previous, files=files, settings=settings, unknown=unknown)

    def _read_files(
        self, paths: Mapping[Path, bool], previous: Description
    ) -> Iterator[tuple[str, FileState]]:
        application = resolve(self._place.application)
        for path, by_content in paths.items():
            if self.secret_files and path.resolve() in self.secret_files:
                continue
            name = self._name(path, application)
            known = previous.files.get(name)
            with translate_os_errors(path):
                state = read_state(path, known, by_content=by_content)
            if state is None:
                continue
            # A published digest would let its readers test guesses of a password.
            if state is not known and (
                name.startswith("/") or find_exclusion_reason(name.split("/")) in PRIVATE_REASONS
            ):
                state = state._replace(is_attested=False)
            yield name, state

    def _name(self, path: Path, application: Path) -> str:
        """Return a name for a file that does not depend on the location of the project."""
        if (name := str(path).removeprefix(f"{application}/")) != str(path):
            return name
        if self._place.detected and path.is_relative_to(self.scope.own):
            return f"(generated plan)/{path.relative_to(self.scope.own)}"
        if path.is_relative_to(self.scope.project):
            return os.path.relpath(path, application)
        return name


def _stamp_programs(steps: str, search_path: str) -> dict[str, str]:
    """Return the size and modification time of each host program whose name the steps contain."""
    stamps = {}
    for word in set(re.findall(r"[\w.+-]+", steps)):
        if program := shutil.which(word, path=search_path):
            with suppress(OSError):
                status = Path(program).stat()
                stamps[f"host program {word}"] = f"{status.st_size} {status.st_mtime_ns}"
    return stamps


def _read_settings(
    place: PlanPlace, plan: Plan, resolved: ResolvedDependencies, options: Options
) -> dict[str, str]:
    """Return the inputs other than files and host tools."""
    environ = options.environ
    settings = {
        "Stead version": f"{VERSION} {BUILDER_FORMAT}",
        "root": str(options.root.path),
        "target": str(options.target),
        "package": f"{plan.origin}/{plan.name}/{plan.version}",
        "plan": "" if place.detected else os.path.relpath(place.file, place.context),
        "release": options.release or environ.get("SOURCE_DATE_EPOCH", "").strip(),
        "compression": str(options.compression),
        "formats": " ".join(options.formats),
    }
    for ident in resolved.idents:
        file_list = options.root.package(ident) / "FILES"
        settings[f"dependency {ident}"] = sha256_of(file_list) if file_list.is_file() else ""
    for path, variables in read_withheld_secrets(place.application).items():
        name = os.path.relpath(path, place.application)
        settings[f"list of secrets in {name}"] = hash_value(variables)
    secret = b""
    with suppress(NotFoundError):  # Without a key, nothing can be built or stored.
        if plan.origin is not None:
            signing_key = options.keys.latest_secret(plan.origin)
            settings["signing key"] = f"{signing_key.key} {signing_key.fingerprint}"
            secret = signing_key.raw64
    switches = ("DO_CHECK", "DEBUG") if place.is_shell else ()
    names = (*plan.build.pass_env, *options.pass_env, *switches)
    for name, value in select_passed_variables(names, environ).items():
        if name.upper() not in PROXY_VARIABLES:
            settings[f"variable {name}"] = hash_value([name, value], key=secret)
    if options.received_image:
        settings["source of the image"] = hash_value(options.received_image[1], key=secret)
    elif plan.image is not None:  # As in a builder's own cache, secrets are not inputs.
        from builder.image import arguments  # Native builds do not need this module.

        values = arguments.find_values(plan.image, place.application, options)
        for name, value in arguments.resolve_arguments(plan.image, values).items():
            settings[f"build argument {name}"] = hash_value([name, value], key=secret)
    return settings
