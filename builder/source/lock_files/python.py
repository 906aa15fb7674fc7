"""Fetch the packages of a Python lock file with a single `pip download`.

pip verifies the hashes in the lock file and runs no code from any package. The fetched packages are
listed in a requirements file, so that they are installed in the same way for every lock file
format.

A package that has no wheel for the target interpreter is fetched as a source distribution and built
by a build step (see build_tools.py).
"""

from __future__ import annotations

import json
import re
import shutil
import sys
import tomllib
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Final
from urllib.parse import unquote

from packaging.utils import parse_sdist_filename, parse_wheel_filename
from packaging.version import InvalidVersion, Version

from builder.plan.accepted_version import parse_version
from builder.plan.source import LockSource, Pin, Scheme, WheelOrSdist, filename_of
from builder.source import pypi
from builder.source.cache import sha256_of
from builder.source.lock_files import build_tools, interpreter
from builder.source.lock_files.interpreter import Interpreter
from builder.source.lock_files.locked import LockFetch
from builder.source.lock_files.python_formats import pipenv, poetry, pylock, requirements, uv
from builder.source.lock_files.python_formats.manifests import (
    LOCK_NAME,
    MANIFESTS,
    find_unmet_requirements,
    read_manifests,
)
from builder.source.lock_files.python_formats.package import (
    LockedPackage,
    PackageSelector,
    normalize_name,
)
from builder.source.scheme import FetchContext
from builder.source.tool import extract_error, run_tool
from builder.source.uv_sources import check_pip_can_resolve
from hart.config import json_text
from hart.installed.c_library import OLDEST_GLIBC
from hart.target import host_target
from hart.toml import loads
from steadlib.errors import NotFoundError, PlanError, TrustError, UnavailableError
from steadlib.files import make_dirs, read_text, translate_os_errors
from steadlib.limits import LOCK_FILE_MAX
from steadlib.linux.program import run_program
from steadlib.listing import summarize_names

TOML_READERS: Final = {"uv": uv.read, "pylock": pylock.read}
POETRY_LOCK: Final = "poetry.lock"
QUIET_OPTIONS: Final = ["--no-input", "--progress-bar", "off", "--disable-pip-version-check"]
PIP_OPTIONS: Final = ["--no-deps", "--require-hashes", *QUIET_OPTIONS]
NO_WHEEL: Final = re.compile(r"No matching distribution found for ([A-Za-z0-9._-]+)")
# pip writes the `#!/bin/sh` form if the interpreter's path is long or contains spaces.
PYTHON_SHEBANG: Final = re.compile(rb"#!.*python.*|#!/bin/sh\n.{3}exec' .*python.*\n' .{3}")
# Captures the package and the actual hash from this report by pip:
#   six==1.16.0 from https://...:
#       Expected sha256 HASH
#            Got        HASH
HASH_MISMATCH: Final = re.compile(
    r"^\s*([^\n]+?) from [^\n]+\n(?:\s*Expected[^\n]+\n)+\s*Got\s+([0-9a-f]+)", re.MULTILINE
)
# Matches pip's error for a requirement such as "django[argon2]==5.0".
UNSATISFIED = re.compile(
    r"Could not find a version that satisfies the requirement "
    r"(?P<name>[\w.-]+)(?:\[[^\]]*\])?(?P<constraint>\S*)"
)
# pip lists every release that it ignored because it requires a different Python version.
IGNORED_RELEASE = re.compile(r"([^\s;]+) Requires-Python ([^;\n]+)")
# Matches uv's explanation, such as "django==5.0 depends on Python>=3.10".
UV_PYTHON_CONFLICT = re.compile(
    r"([\w.-]+)==([\w.+-]+)\s+depends\s+on\s+Python\s*([<>=!~\d., ]*\d)"
)


def inputs(file: Path, context: FetchContext) -> list[bytes]:
    """Return the values that make up the cache key of the fetched packages.

    The key covers the lock file, the files that it includes and the interpreter that build steps
    use.
    """
    load = make_loader(file)
    texts = [load(file.name)]
    if reason := describe_outdated(file):
        raise PlanError(
            f"lock file {file.name}", f"is out of date: {reason}", next=context.pin_command
        )
    if file.suffix == ".txt":
        # Without a selector, environment markers are ignored. Only the included files matter here.
        parsed = requirements.read(file.name, load, None)
        texts += [load(name) for name in parsed.included]
    if file.name == POETRY_LOCK:
        texts.append(load("pyproject.toml"))
    try:
        default_python = interpreter.find_interpreter(
            version=None, path=context.environ.get("PATH"), directory=file.parent
        )
        markers = default_python.markers
    except NotFoundError:
        markers = {}
    target = [] if context.target == host_target() else [str(context.target)]
    key_parts = [text.encode() for text in (*texts, *target)]
    build_requirements = build_tools.read_app_requirements(file.parent)
    key_parts.append(json.dumps([markers, build_requirements], sort_keys=True).encode())
    if pypi.find_conda_python(context):  # It accepts fewer wheels than the machine's Python.
        key_parts.append(OLDEST_GLIBC.encode())
    return key_parts


def describe_outdated(file: Path) -> str:
    """Return why a pylock.toml no longer matches its manifest, or "" for any other file."""
    unmet = find_unmet_requirements(make_loader(file)) if file.name == LOCK_NAME else {}
    return "; ".join(f"{name} requires {summarize_names(lines)}" for name, lines in unmet.items())


def pin(file: Path, context: FetchContext) -> Path:
    """Lock the dependencies of a requirements file or a pyproject.toml.

    Write pylock.toml next to the file and return its path. uv locks for all platforms, whereas pip
    locks only for the current one.
    """
    lock_file = file.parent / LOCK_NAME
    if file == lock_file or not file.is_file():  # The plan's lock file is outdated or missing.
        manifests = (
            file.parent / name for name in (*read_manifests(make_loader(file)), *MANIFESTS)
        )
        file = next((path for path in manifests if path.is_file()), file)
    if not file.is_file():
        raise NotFoundError(
            f"lock file {file.name}",
            f"not found in {file.parent}, and there is no {' or '.join(MANIFESTS)} to create it "
            "from",
        )
    python = interpreter.find_interpreter(
        version=None, path=context.environ.get("PATH"), directory=file.parent
    )
    argv = _build_lock_command(file, lock_file, python, context)
    tool_name = "uv" if argv[0] == "uv" else "pip"
    context.report(f"{file.name}: generating {lock_file.name} with {tool_name}")
    with removing_build_dirs(file.parent):
        exit_code, output = run_tool(
            argv,
            cwd=file.parent,
            environ=dict(context.environ) | {"NO_COLOR": "1"},
            install=pypi.INSTALL_HINT,
        )
    if exit_code != 0 or not lock_file.is_file():
        own_output = output
        if IGNORED_RELEASE.search(output) and (missing := UNSATISFIED.search(output)):
            # pip lists the ignored releases of all packages without their names.
            query = ["lock", "--no-deps", "--output", "-", missing["name"] + missing["constraint"]]
            _, own_output = run_tool(
                [*choose_pip(python, context), *query],
                cwd=file.parent,
                environ=dict(context.environ) | {"NO_COLOR": "1", "PIP_NO_INPUT": "1"},
                install=pypi.INSTALL_HINT,
            )
        check_python_conflict(own_output, local_version=python.markers["python_full_version"])
        if "unknown command" in output:
            raise UnavailableError(
                str(file), "locking requires uv, or pip 25.1 or newer", next="pipx install uv"
            )
        _refuse_missing_paths(file)
        output = "\n".join(line for line in output.splitlines() if not IGNORED_RELEASE.search(line))
        raise UnavailableError(str(file), f"could not be locked: {extract_error(output)}", next="")
    return lock_file


def _refuse_missing_paths(manifest: Path) -> None:
    """Name a requirement that refers to another machine, as `pip freeze` writes it under conda."""
    for match in re.finditer(r"([\w.-]+) *@ *file://(/[^\s\"'#$]+)", manifest.read_text("latin-1")):
        if not Path(unquote(match[2])).exists():
            raise UnavailableError(
                str(manifest),
                f"could not be locked: the path in `{match[0]}` does not exist",
                next=f"write {match[1]}==VERSION, as `pip list --format=freeze` does",
            )


def _build_lock_command(
    manifest: Path, lock_file: Path, python: Interpreter, context: FetchContext
) -> list[str]:
    """Return the command that writes the lock file, using uv if it is installed, or else pip."""
    if shutil.which("uv", path=context.environ.get("PATH")):
        argv = ["uv", "pip", "compile", "--quiet", "--universal", "--no-header"]
        argv += ["--python", str(python.program)]
        return [*argv, "--format", "pylock.toml", "-o", lock_file.name, manifest.name]
    requirement_args = (
        ["--requirement", manifest.name]
        if manifest.suffix == ".txt"
        else read_dependencies(manifest)
    )
    return [
        *choose_pip(python, context),
        "lock",
        *QUIET_OPTIONS,
        "--output",
        lock_file.name,
        *requirement_args,
    ]


@contextmanager
def removing_build_dirs(directory: Path) -> Iterator[None]:
    """On exit, remove the build directories that were created inside the block.

    A project's build backend leaves these directories behind when it is queried for the
    dependencies.
    """
    patterns = ("build", "*.egg-info", "src/*.egg-info")
    existing = {path for pattern in patterns for path in directory.glob(pattern)}
    try:
        yield
    finally:
        with translate_os_errors(directory):
            current = {path for pattern in patterns for path in directory.glob(pattern)}
            for path in current - existing:
                shutil.rmtree(path)


def read_dependencies(file: Path) -> list[str]:
    """Return the dependencies in a pyproject.toml as arguments for pip.

    Return `["."]` if only the project's build backend knows the dependencies, as with Poetry.
    """
    project = loads(read_text(file, limit=LOCK_FILE_MAX), thing=str(file))
    check_pip_can_resolve(project, thing=str(file))
    declared = project.get("project", {}).get("dependencies")
    return list(map(str, declared)) if declared else ["."]


def make_loader(file: Path) -> Callable[[str], str]:
    """Return a function that reads text files relative to the lock file's directory.

    The function accepts a byte order mark and any style of line endings.
    """

    def load(name: str) -> str:
        path = file.parent / name
        if not path.is_file():
            raise NotFoundError(f"lock file {name}", f"is not a file in {file.parent}")
        return read_text(path, limit=LOCK_FILE_MAX)

    return load


def fetch(lock: LockFetch) -> None:
    """Download the locked packages and list them in a requirements file.

    Then install the packages if the plan requests it. Otherwise, download the tools that steps need
    to build packages from source.
    """
    host_python = interpreter.find_interpreter(
        lock.source.python, lock.context.environ.get("PATH"), lock.app_dir
    )
    python = host_python
    if lock.context.target != host_target():
        python = host_python.for_target(lock.context.target)
    selector = PackageSelector(
        environment=python.markers,
        extras=frozenset(normalize_name(name) for name in lock.source.extras),
        groups=frozenset(lock.source.groups),
        member=lock.source.member,
    )
    packages, pip_options = read_locked_packages(lock.lock_file, lock.source, selector)
    require_hashes(packages, lock.source, lock.context)
    download(packages, pip_options, python, lock)
    with translate_os_errors(lock.output_dir):
        files = sorted(path for path in lock.output_dir.iterdir() if path.is_file())
        # pip prints a warning if this directory is missing.
        (lock.output_dir / build_tools.TOOLS_DIR).mkdir()
        lock.listing_path.write_text("".join(f"{format_requirement(path)}\n" for path in files))
    if lock.source.into is not None:
        install(files, python, lock)
        return
    for build_requirements in build_tools.collect_requirements(lock.app_dir, files):
        download_tools(build_requirements, packages, pip_options, host_python, lock)


def read_locked_packages(
    file: Path, source: LockSource, selector: PackageSelector
) -> tuple[Sequence[LockedPackage], Sequence[str]]:
    """Return the selected packages of a lock file and the pip options that it sets."""
    load = make_loader(file)
    if file.suffix == ".txt":
        if source.extras or source.groups:
            raise PlanError(
                f"lock file {source.path}",
                "requirements files do not support extras or groups",
                next="create a separate requirements file for each set of dependencies",
            )
        parsed = requirements.read(file.name, load, selector)
        return parsed.packages, parsed.options
    if file.name == "Pipfile.lock":
        return pipenv.read(json_text.loads(load(file.name), thing=file.name), selector), ()
    try:
        data = tomllib.loads(load(file.name))
        if file.name == POETRY_LOCK:
            return poetry.read(data, selector, tomllib.loads(load("pyproject.toml"))), ()
    except tomllib.TOMLDecodeError as error:
        raise PlanError(f"lock file {source.path}", f"is not valid TOML: {error}") from error
    format_name = file.name.partition(".")[0]  # "uv" for uv.lock, or "pylock" for pylock.toml.
    return TOML_READERS[format_name](data, selector), ()


def require_hashes(
    packages: Sequence[LockedPackage], source: LockSource, context: FetchContext
) -> None:
    """Raise PlanError if any packages cannot be verified. The error lists all of them."""
    if unsupported := [package for package in packages if package.source_description]:
        listing = "".join(
            f"\n  {package.name}: {package.source_description}" for package in unsupported
        )
        raise PlanError(
            f"lock file {source.path}",
            f"lists packages that do not come from a package index:{listing}",
            next="publish them to your index, or copy their code into the application",
        )
    if unpinned := [
        package
        for package in packages
        if not package.hashes or not (package.version or package.url)
    ]:
        listing = "".join(f"\n  {package}" for package in unpinned)
        raise PlanError(
            f"lock file {source.path}",
            f"has no version or no hash for {len(unpinned)} of {len(packages)} packages:{listing}",
            next=context.pin_command,
            packages=[str(package) for package in unpinned],
        )


def download(
    packages: Sequence[LockedPackage],
    pip_options: Sequence[str],
    python: Interpreter,
    lock: LockFetch,
) -> None:
    """Download the wheel of each package, or its source distribution if it has no wheel."""
    pending = {package.name: package for package in packages}
    while pending:
        exit_code, output = _download_wheels(pending.values(), pip_options, python, lock)
        if exit_code == 0:
            return
        _raise_on_hash_mismatch(output, lock)
        # If a package has no wheel, fetch its source and run pip again for the other packages.
        package: LockedPackage | None = None
        if no_wheel_match := NO_WHEEL.search(output):
            package = pending.pop(normalize_name(no_wheel_match[1]), None)
        if package is None:
            raise UnavailableError(
                f"lock file {lock.source.path}",
                f"pip could not fetch the packages: {extract_error(output)}",
            )
        if pending and IGNORED_RELEASE.search(output):
            # pip lists the ignored releases of all packages without their names.
            _, output = _download_wheels([package], pip_options, python, lock)
        check_python_conflict(output, local_version=python.markers["python_full_version"])
        if (
            python.cross_platforms
        ):  # A source distribution cannot be built for another architecture.
            raise NotFoundError(
                f"lock file {lock.source.path}",
                f"{package} has no wheel for {lock.context.target}",
                next=f"build this plan on a native {lock.context.target} host",
            )
        fetch_sdist(package, lock)


def _download_wheels(
    packages: Iterable[LockedPackage], options: Sequence[str], python: Interpreter, lock: LockFetch
) -> tuple[int, str]:
    """Run `pip download` for wheels only, and return its exit code and output."""
    requirements_file = lock.work_dir / "requirements.txt"
    lines = [*options, *(package.requirement for package in packages)]
    with translate_os_errors(requirements_file):
        requirements_file.write_text("".join(f"{line}\n" for line in lines))
    argv = [
        "download",
        *PIP_OPTIONS,
        "--only-binary",
        ":all:",
        "--dest",
        str(lock.output_dir),
        "--requirement",
        str(requirements_file),
    ]
    return run_pip(argv, python, lock)


def _raise_on_hash_mismatch(pip_output: str, lock: LockFetch) -> None:
    if mismatches := HASH_MISMATCH.findall(pip_output):
        listing = "".join(
            f"\n  {name.strip()}: got {actual_hash}" for name, actual_hash in mismatches
        )
        raise TrustError(
            f"lock file {lock.source.path}",
            f"checksum mismatch for these packages:{listing}",
            next=(
                "if the lock file was created for another Python version or platform, "
                "regenerate it; otherwise find out why the files have changed"
            ),
        )


def install(files: Sequence[Path], python: Interpreter, lock: LockFetch) -> None:
    """Install the wheels as a build step would, without running any of their code.

    Installed scripts are rewritten to use the `python3` of the host on which they run.
    """
    if sdists := [path.name for path in files if path.suffix != ".whl"]:
        raise PlanError(
            f"lock file {lock.source.path}",
            "these packages have no wheel for this Python version and must be built from source: "
            f"{', '.join(sdists)}",
            next=(
                "remove the `into` setting and install the packages in a build step: "
                'python3 -m pip install --target "$out/lib" -r "$sources/python.txt"'
            ),
        )
    argv = [
        "install",
        *PIP_OPTIONS,
        "--no-index",
        "--no-compile",
        "--only-binary",
        ":all:",
        "--root-user-action",
        "ignore",
        "--no-warn-script-location",
    ]
    argv += [
        "--find-links",
        str(lock.output_dir),
        "--target",
        str(lock.install_dir),
        "--requirement",
        str(lock.listing_path),
    ]
    exit_code, output = run_pip(argv, python, lock)
    if exit_code != 0:
        raise UnavailableError(
            f"lock file {lock.source.path}",
            f"pip could not install its packages: {extract_error(output)}",
        )
    with translate_os_errors(lock.install_dir):
        # pip does not create the directory if there are no packages.
        lock.install_dir.mkdir(exist_ok=True)
        _make_scripts_portable(lock.install_dir)
    if python.program:
        compile_bytecode(python.program, lock)


def _make_scripts_portable(install_dir: Path) -> None:
    """Remove the path of the build host's interpreter from the installed scripts."""
    for script in install_dir.glob("bin/*"):
        if not script.is_file():
            continue
        content = script.read_bytes()
        if shebang := PYTHON_SHEBANG.match(content):
            script.write_bytes(b"#!/usr/bin/env python3" + content[shebang.end() :])
    # RECORD contains the hashes of the original scripts, which depend on paths on the build host.
    # Replace each line "../bin/NAME,HASH,SIZE" with "../bin/NAME,,".
    for record in install_dir.glob("*.dist-info/RECORD"):
        record.write_text(re.sub(r"(?m)^([^,\n]*/bin/[^,\n]*),.*$", r"\1,,", record.read_text()))


def compile_bytecode(program: str, lock: LockFetch) -> None:
    """Compile the installed packages to bytecode.

    A service cannot write to its package, so it would otherwise recompile its imports on every
    start. The bytecode is validated by hash because timestamps do not survive packaging. Compiling
    in a single process produces the same bytes on every machine. Files that are not valid Python,
    such as templates, are skipped.
    """
    argv = [
        program,
        "-I",
        "-S",
        "-B",
        "-m",
        "compileall",
        "-qq",
        "--invalidation-mode",
        "checked-hash",
        "-d",
        ".",
        str(lock.install_dir),
    ]
    run_tool(argv, cwd=lock.work_dir, environ=dict(lock.context.environ), install=pypi.INSTALL_HINT)


def download_tools(
    build_requirements: Sequence[str],
    packages: Sequence[LockedPackage],
    pip_options: Sequence[str],
    python: Interpreter,
    lock: LockFetch,
) -> None:
    """Download build tools and their dependencies, preferring the lock file's versions."""
    lock.context.report(f"fetching build dependencies: {', '.join(build_requirements)}")
    requirements_file = lock.work_dir / "tools.txt"
    constraints = lock.work_dir / "constraints.txt"
    with translate_os_errors(lock.work_dir):
        requirements_file.write_text(
            "".join(f"{line}\n" for line in (*pip_options, *build_requirements))
        )
        constraints.write_text("".join(f"{package}\n" for package in packages if package.version))
    argv = [
        "download",
        *QUIET_OPTIONS,
        "--only-binary",
        ":all:",
        "--dest",
        str(lock.output_dir / build_tools.TOOLS_DIR),
        "--requirement",
        str(requirements_file),
    ]
    # If the locked versions conflict with what the tools need, retry without them.
    for extra_args in (["--constraint", str(constraints)], []):
        exit_code, output = run_pip([*argv, *extra_args], python, lock)
        if exit_code == 0:
            return
    raise UnavailableError(
        f"build tools {', '.join(build_requirements)}",
        f"pip could not fetch them: {extract_error(output)}",
    )


def fetch_sdist(package: LockedPackage, lock: LockFetch) -> None:
    """Download and verify a package's source distribution without running its code."""
    lock.context.report(f"{package}: no wheel for this Python, fetching its source")
    work_dir = lock.work_dir / package.name
    make_dirs(work_dir)
    pin = Pin(scheme=Scheme.PYPI, locator=str(package), sha256=None, format=WheelOrSdist.SDIST)
    try:
        url, sha256 = pypi.query_url_and_hash(pin, work_dir, lock.context)
    except (NotFoundError, UnavailableError) as error:
        raise type(error)(
            f"lock file {lock.source.path}",
            f"pip cannot find {package}: {error.cause}",
            next=(
                "to use a private index, set PIP_EXTRA_INDEX_URL (pip also fetches the packages of "
                "uv and Poetry lock files)"
            ),
        ) from error
    if f"sha256:{sha256}" not in package.hashes:
        raise TrustError(
            f"lock file {lock.source.path}",
            f"has no hash that matches the source distribution of {package}: got sha256 {sha256}",
        )
    fetched = pypi.download_file(url, work_dir, lock.context, filename_of(url))
    assert fetched.path is not None, "download_file must return a file, not only a checksum"
    with translate_os_errors(lock.output_dir):
        if sha256_of(fetched.path) != sha256:
            raise TrustError(f"{package}", "changed during the download")
        fetched.path.rename(lock.output_dir / fetched.filename)


def choose_pip(python: Interpreter, context: FetchContext) -> list[str]:
    """Return the pip command for an interpreter, which is its own if it is too old for Stead's."""
    pip = pypi.find_pip_command(context)
    if not python.program:
        return pip
    pip = [*pip, "--python", python.program]
    is_older = parse_version(python.markers["python_full_version"]) < sys.version_info[:2]
    if is_older and not run_program([*pip, "--version"], timeout_s=interpreter.QUERY_TIMEOUT_S).ok:
        return [python.program, "-I", "-B", "-m", "pip"]
    return pip


def run_pip(argv: list[str], python: Interpreter, lock: LockFetch) -> tuple[int, str]:
    """Run pip for the target interpreter, and return its exit code and output."""
    pip = choose_pip(python, lock.context)
    environ = dict(lock.context.environ) | {"NO_COLOR": "1"}
    return run_tool(
        [*pip, *argv, *python.pip_options],
        cwd=lock.work_dir,
        environ=environ,
        install=pypi.INSTALL_HINT,
    )


def format_requirement(file: Path) -> str:
    """Return the requirement line, with version and hash, for a downloaded file."""
    if file.suffix == ".whl":
        name, version, _, _ = parse_wheel_filename(file.name)
    else:
        name, version = parse_sdist_filename(file.name)
    return f"{name}=={version} --hash=sha256:{sha256_of(file)}"


def check_python_conflict(output: str, *, local_version: str) -> None:
    """Raise PlanError if the output shows that a package needs a different Python version."""
    unsatisfied = UNSATISFIED.search(output)
    python_by_version = {
        version: needs.strip()
        for version, needs in IGNORED_RELEASE.findall(output)
        if is_valid_version(version)
    }
    pinned_version = ""
    if unsatisfied and unsatisfied["constraint"].startswith("=="):
        pinned_version = unsatisfied["constraint"].removeprefix("==")
    if (
        unsatisfied
        and python_by_version
        and (not pinned_version or pinned_version in python_by_version)
    ):
        name = unsatisfied["name"]
        version = pinned_version or max(python_by_version, key=Version)
        specifier = python_by_version[version]
    elif uv_match := UV_PYTHON_CONFLICT.search(output):
        name, version, specifier = uv_match.groups()
    else:
        return
    raise PlanError(
        f"{name} {version}",
        f"requires Python {specifier}, but the build uses {local_version}",
        next=(
            "name a matching version in the plan's deps (conda:python/VERSION), or in "
            ".python-version if there is no plan yet"
        ),
        no_build=True,
        python=specifier,
    )


def is_valid_version(version: str) -> bool:
    try:
        Version(version)
    except InvalidVersion:
        return False
    return True
