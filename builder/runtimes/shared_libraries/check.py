"""Check that a package's interpreters and shared libraries will be found on other hosts.

The build fails if the package's own command cannot start even on the build machine. A job whose
program no package provides is a fault, because no deployment runs it. So is a program or a plugin
that was linked to a library which only the build has. Other findings are advice, because many
working packages contain files that are never used.
"""

from __future__ import annotations

import os
import posixpath
import re
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import Final, NamedTuple

from builder.build_state import Session
from builder.execution.environment import HOST_PATH
from builder.execution.faults import Fault
from builder.execution.reporter import ADVICE_PREFIX, WARNING_PREFIX
from builder.plan.marker import uses_host_runtime
from builder.runtimes.shared_libraries.base_system import is_base_program
from builder.runtimes.shared_libraries.installed_view import InstalledView
from builder.runtimes.shared_libraries.needed_c_library import (
    find_minimum_glibc,
    read_symbol_versions,
)
from builder.runtimes.shared_libraries.programs import MACHINES, map_elf_file
from builder.runtimes.shared_libraries.wheels import is_from_published_wheel
from builder.source.folder import abbreviate_names
from hart.installed.c_library import OLDEST_GLIBC, is_older, parse_version
from hart.metafiles import Metadata
from hart.runtime.processes import PROCESS_HOOK_PREFIX, get_hook_name
from hart.target import host_target
from steadlib.errors import BuildError
from steadlib.files import translate_os_errors

SCRIPT_MAX: Final = 1 << 16  # A longer script is not a wrapper, so only this much is read.
PACKAGE_PATH: Final = re.compile(r"\{\{\{?\s*(?:sh\s+)?pkg\.path\s*\}?\}\}")
# Captures the program in a line such as `PORT=80 exec "/bin/server" --verbose`. An indented line
# is probably conditional.
EXEC_LINE: Final = re.compile(r"(?:\w+=\S*[ \t]+)*exec[ \t]+(\S+)")
# Captures the program or the script in a line such as `exec perl /app/report.pl`.
SCRIPT_LINE: Final = re.compile(r"exec(?:[ \t]+(?:python[\d.]*|perl|ruby|php|sh|bash))?[ \t]+(\S+)")
# Matches a name or an absolute path that needs no expansion.
LITERAL_PROGRAM: Final = re.compile(r"\w[\w.+-]*|/[\w./+@-]+")
# Matches the commands with which a script may change where programs or libraries are found.
SETS_PATH: Final = re.compile(r"(?m)\bPATH=|^[ \t]*(?:\.|source|eval)[ \t]")
SETS_LIBRARY_PATH: Final = re.compile(
    r"(?m)LD_LIBRARY_PATH|LD_PRELOAD|--library-path|^[ \t]*(?:\.|source|eval)[ \t]"
)


class Need(NamedTuple):
    """A program or library that `file` needs, and that no package supplies to it."""

    file: str
    name: str
    is_on_build_machine: bool
    is_library: bool = False


def check_can_run(
    session: Session, tree: Path, metadata: Metadata, report: Callable[[str], None]
) -> None:
    """Warn about what hosts may lack. Raise BuildError if the package's command cannot start."""
    view = InstalledView(session, tree, metadata)
    with translate_os_errors(tree):
        check = _Check(session, view)
        fatal_needs = check.list_fatal_needs() if session.target == host_target() else []
    if fatal_needs:
        raise BuildError(
            f"package {session.ident}",
            f"cannot start, even on this machine; not found: {_describe(fatal_needs)}",
            next=_advise(session, fatal_needs),
            missing=sorted({need.name for need in fatal_needs}),
        )
    _check_jobs(session, check, tree)
    _check_linked_libraries(session, check, tree)
    needs = [need for file_needs in check.needs.values() for need in file_needs]
    missing = [need for need in needs if not need.is_on_build_machine]
    host_only = [need for need in needs if need.is_on_build_machine]
    if uses_host_runtime(session.plan_text):
        host_only = []  # The user has asked for this with `plan init --host-runtime`.
    for summary, group in (
        ("not found in the package, its dependencies or the base system", missing),
        ("found only on this machine, so other hosts may lack them", host_only),
    ):
        if group:
            report(f"{ADVICE_PREFIX}{summary}: {_describe(group)}; next: {_advise(session, group)}")
    if warning := _describe_new_glibc(session, view):
        report(f"{WARNING_PREFIX}{warning}")


def _check_jobs(session: Session, check: _Check, tree: Path) -> None:
    processes = session.plan.service.processes if session.plan.service else {}
    for name in (name for name, process in processes.items() if process.schedule):
        with translate_os_errors(tree):
            needs = check.list_job_needs(get_hook_name(name))
        if uses_host_runtime(session.plan_text):
            needs = [need for need in needs if not need.is_on_build_machine]
        if needs:
            session.reporter.fault(
                Fault.MISSING_SOFTWARE,
                f"the job {name} needs software that no package provides: "
                f"{_describe(needs)}; {_advise(session, needs)}; if the package has such a "
                "command, write its path",
            )


def _check_linked_libraries(session: Session, check: _Check, tree: Path) -> None:
    if session.plan.service is None or session.target != host_target():
        return
    with translate_os_errors(tree):
        needs = check.list_build_only_libraries()
    if needs:
        session.reporter.fault(
            Fault.MISSING_SOFTWARE,
            "the package needs libraries that only its build dependencies have: "
            f"{_describe(needs)}; {_advise(session, needs)}; or remove the files that are not used",
        )


class _Check:
    """The unmet needs of a package's binaries, commands and hooks, by resolved path."""

    def __init__(self, session: Session, view: InstalledView) -> None:
        self._view = view
        self._is_cross_build = session.target != host_target()
        host_dirs = f"{session.options.environ.get('PATH', '')}:{HOST_PATH}".split(":")
        self._search_dirs = [*view.metadata.runtime_path, *filter(posixpath.isabs, host_dirs)]
        self._build_packages = [
            package.path
            for package in session.dependencies.build_closure
            if package not in session.dependencies.run_closure
        ]
        self._commands = [
            path
            for directory in view.metadata.path
            for path in self._list_files(directory)
            if self._is_executable(path)
        ]
        hooks = self._list_files(f"{view.prefix}/hooks")
        self._run_hook = f"{view.prefix}/hooks/run"
        if self._run_hook not in hooks:  # A plan.sh writes pkg_svc_run to this file.
            self._run_hook = f"{view.prefix}/run"
        run_text = self._read_script(self._run_hook)
        self._command = command = parse_command(run_text, view.prefix)
        self._service_program = self._find_program(command)
        paths = [*self._commands, *hooks, self._run_hook, self._service_program]
        texts = {view.resolve(path): self._read_script(path) for path in paths if view.is_own(path)}
        self._hook_sets_libraries = bool(SETS_LIBRARY_PATH.search(run_text))
        self._hook_sets_path = bool(SETS_PATH.search(run_text))
        self._has_wrapper = any("LD_LIBRARY_PATH" in text for text in texts.values())
        self._unpackaged = view.find_unpackaged()
        self.needs = {
            path: list(self._examine(path, texts.get(path, "")))
            for path in dict.fromkeys([*texts, *self._unpackaged])
        }
        self.needs.setdefault(self._run_hook, []).extend(
            self._examine_program(command, self._run_hook)
        )

    def list_fatal_needs(self) -> list[Need]:
        """Return what keeps the package's own command from starting on the build machine.

        That command is the service's program, or else the one that is named after the package. A
        package that has neither fails if none of its commands can start.
        """
        view = self._view
        if self._is_file(f"{view.prefix}/hooks/install"):  # The hook may supply what is missing.
            return []
        if missing_scripts := self._list_missing_scripts():
            return missing_scripts
        if view.metadata.is_service:
            if view.is_own(self._command) and not self._service_program:
                has_init_hook = self._is_file(f"{view.prefix}/hooks/init")
                return [] if has_init_hook else self._list_missing(self._run_hook)
            return [
                need
                for need in self._list_missing(self._service_program)
                if not (self._hook_sets_libraries if need.is_library else self._hook_sets_path)
            ]
        named = [path for path in self._commands if path.endswith(f"/{view.metadata.ident.name}")]
        missing = [self._list_missing(path) for path in named or self._commands]
        is_library = not named and bool(view.metadata.cflags)  # The package has header files.
        if is_library or not all(missing):
            return []
        return [need for needs in missing for need in needs]

    def list_job_needs(self, name: str) -> list[Need]:
        """Return what the program of a job's hook needs, and does not get from a package.

        That is a command or an interpreter outside the base system, a missing or non-executable
        file of the package itself, or a library that even the build machine lacks.
        """
        view = self._view
        if self._is_file(f"{view.prefix}/hooks/install"):  # The hook may supply what is missing.
            return []
        hook = f"{view.prefix}/hooks/{name}"
        script = self._read_script(hook)
        command = parse_command(script, view.prefix)
        program = self._find_program(command)
        if not view.is_own(command) and (needs := list(self._examine_program(command, hook))):
            return needs
        if not program:
            may_be_created = self._is_file(f"{view.prefix}/hooks/init")
            if may_be_created or not view.is_own(command):
                return []
            return [Need(view.shorten(hook), f"./{view.shorten(command)}", False)]
        interpreter = parse_interpreter(self._read_script(program)) if view.is_own(program) else ""
        is_missing = view.is_own(interpreter) and not self._is_executable(interpreter)
        if is_missing or interpreter.endswith("\r"):
            return [Need(view.shorten(program), view.shorten(interpreter), False)]
        is_known = "/" in interpreter or not SETS_PATH.search(script)
        if is_known and (needs := list(self._examine_program(interpreter, program))):
            return needs
        if self._is_cross_build or SETS_LIBRARY_PATH.search(script):
            return []
        return [need for need in self._list_missing(program) if need.is_library]

    def list_build_only_libraries(self) -> list[Need]:
        """Return the libraries that the package's binaries get from nowhere but build_deps.

        The plugins of a published wheel do not count. Many are optional, and a compiler has their
        libraries only by chance, as with libgomp.
        """
        view = self._view
        if self._is_file(f"{view.prefix}/hooks/install"):  # The hook may supply what is missing.
            return []
        return [
            need
            for needs in self.needs.values()
            for need in needs
            if need.is_library
            and view.is_own(posixpath.join(view.prefix, need.file))
            and not any(map(view.read_binary, view.list_system_paths(need.name)))
            and self._is_in_build_deps(f"lib/{need.name}")
            and not is_from_published_wheel(view.tree, need.file)
        ]

    def _is_in_build_deps(self, name: str) -> bool:
        return any((directory / name).exists() for directory in self._build_packages)

    def _list_missing_scripts(self) -> list[Need]:
        """Return the absent files that workers and jobs would run. No deployment tests a job."""
        view = self._view
        if self._is_file(f"{view.prefix}/hooks/init"):  # The hook may create them.
            return []
        hooks = self._list_files(f"{view.prefix}/hooks")
        scripts = {
            hook: parse_own_script(self._read_script(hook), view.prefix)
            for hook in hooks
            if posixpath.basename(hook).startswith(PROCESS_HOOK_PREFIX)
        }
        return [
            Need(view.shorten(hook), f"./{view.shorten(script)}", is_on_build_machine=False)
            for hook, script in scripts.items()
            if script and not posixpath.lexists(view.locate(script))
        ]

    def _list_missing(self, path: str) -> list[Need]:
        needs = self.needs.get(self._view.resolve(path), [])
        return [need for need in needs if not need.is_on_build_machine]

    def _examine(self, path: str, script: str) -> Iterator[Need]:
        view = self._view
        binary = view.read_binary(path)
        interpreter = binary.interpreter if binary else parse_interpreter(script)
        yield from self._examine_program(interpreter, path)
        # A plugin also gets libraries from the program that loads it, which is not known here.
        has_unknown_search_path = not interpreter or self._has_wrapper
        for dependent, name, library in self._unpackaged.get(path, ()):
            is_indirect = library and not view.is_packaged(dependent)
            if is_indirect or (has_unknown_search_path and view.find_packaged_dir(name, dependent)):
                continue
            yield Need(view.shorten(dependent), name, bool(library), is_library=True)

    def _examine_program(self, name: str, dependent: str) -> Iterator[Need]:
        if name and not is_base_program(name):
            path = self._find_program(name)
            if not self._view.is_packaged(path):
                yield Need(self._view.shorten(dependent), self._view.shorten(name), bool(path))

    def _find_program(self, name: str) -> str:
        candidates = (posixpath.join(directory, name) for directory in self._search_dirs)
        return next(filter(self._is_executable, candidates), "") if name else ""

    def _is_file(self, path: str) -> bool:
        return posixpath.isfile(self._view.locate(path))

    def _is_executable(self, path: str) -> bool:
        return self._is_file(path) and bool(Path(self._view.locate(path)).stat().st_mode & 0o111)

    def _list_files(self, directory: str) -> list[str]:
        place = self._view.locate(directory)
        names = sorted(os.listdir(place)) if posixpath.isdir(place) else []  # noqa: PTH208
        return [f"{directory}/{name}" for name in names]

    def _read_script(self, path: str) -> str:
        if not self._is_file(path):
            return ""
        with open(self._view.locate(path), "rb") as stream:
            data = stream.read(SCRIPT_MAX)
        return data.partition(b"\0")[0].decode("utf-8", "replace")


def _describe(needs: Iterable[Need]) -> str:
    files = {need.name.replace("\r", "\\r"): need.file for need in needs}
    return abbreviate_names([f"{name} (for {file})" for name, file in files.items()])


def _advise(session: Session, needs: list[Need]) -> str:
    if any(need.name.endswith("\r") for need in needs):
        return "convert the script to Unix line endings"
    if own_files := [need.name for need in needs if need.name.find("/") > 0]:
        return f"install {own_files[0]} as an executable file, or correct the path"
    is_shell = session.plan_location.is_shell
    advice = f"add the packages that provide them to {'pkg_deps' if is_shell else 'deps'}"
    if any(need.is_library for need in needs) and not session.plan.build.host_libraries:
        advice += f", or set host_libraries = true in {'build.toml' if is_shell else '[build]'}"
    return advice


def _describe_new_glibc(session: Session, view: InstalledView) -> str:
    """Return a warning if the oldest supported hosts would refuse the package, or else ""."""
    versions = {
        str(package.ident): find_minimum_glibc((), [package.metadata.manifest])
        for package in session.dependencies.run_closure
    }
    for path in view.own_binaries:
        with map_elf_file(view.locate(path)) as data:
            symbol_versions = read_symbol_versions(data, MACHINES[session.target])
        versions[view.shorten(path)] = find_minimum_glibc(symbol_versions, ())
    names = [name for name, version in versions.items() if is_older(OLDEST_GLIBC, version)]
    if not names:
        return ""
    return (
        f"the package needs glibc {max(versions.values(), key=parse_version)} because of "
        f"{abbreviate_names(names)}, so hosts with {OLDEST_GLIBC}, such as Amazon Linux 2023, will "
        "refuse it; next: use conda: dependencies for compilers and libraries, or build on the "
        "oldest system that you deploy to"
    )


def parse_interpreter(script: str) -> str:
    """Return the path in a `#!` line, the name that it passes to env, or "" if it is unknown."""
    line = script.partition("\n")[0]
    if not line.startswith("#!") or "{{" in line:
        return ""
    # For the kernel, a carriage return is a part of the last word.
    program, *arguments = re.split(r"[ \t]+", line[2:].strip(" \t"))
    if program in ("/usr/bin/env", "/bin/env"):
        name = next((word for word in arguments if word != "-S"), "")
        return name if LITERAL_PROGRAM.fullmatch(name.rstrip("\r")) else ""
    return program if program.startswith("/") else ""


def parse_own_script(hook: str, prefix: str) -> str:
    """Return the package's file that a hook's last line runs, or "" if that is not certain."""
    last_line = hook.rstrip().rpartition("\n")[2]
    match = SCRIPT_LINE.match(PACKAGE_PATH.sub(lambda _: prefix, last_line))
    path = match[1] if match else ""
    return path if path.startswith(f"{prefix}/") and LITERAL_PROGRAM.fullmatch(path) else ""


def parse_command(hook: str, prefix: str) -> str:
    """Return the program that a hook's last line executes, or "" if it is not certain."""
    last_line = hook.replace("\\\n", " ").rstrip().rpartition("\n")[2]
    match = EXEC_LINE.match(PACKAGE_PATH.sub(lambda _: prefix, last_line))
    if not match or any(match[1].count(quote) % 2 for quote in "\"'"):  # The path has a space.
        return ""
    program = re.sub(r"[\"']", "", match[1])
    if not LITERAL_PROGRAM.fullmatch(program):
        return ""
    return program if "/" in program or not SETS_PATH.search(hook) else ""
