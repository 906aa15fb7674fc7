"""Run programs from conda-forge, such as package managers, outside a plan's build steps."""

from __future__ import annotations

import sys
import tempfile
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Final

from msgspec import Struct

from builder.conda.core.environment import MACHINES, Request
from builder.conda.lock import LOCK_NAME, read_lock
from builder.execution.environment import HOST_PATH
from builder.plan.conda_dependency import CondaDependency
from builder.source.scheme import FetchContext
from hart.installed.host_environment import add_ca_variables
from hart.target import host_target
from steadlib.files import make_dirs, translate_os_errors, write_atomic

JAVA_TRUST_STORES: Final = ("/etc/ssl/certs/java/cacerts", "/etc/pki/java/cacerts")
# These variables would point a toolchain to the files of the user's own installation.
HOME_VARIABLES: Final = {"go": "GOROOT", "java": "JAVA_HOME", "python3": "PYTHONHOME"}


class PinnedProgram(Struct, frozen=True):
    """A package with one self-contained program of the same name.

    `files` maps a platform to the package's file and its checksum. On other platforms, the index of
    conda-forge supplies them for this version.
    """

    name: str
    version: str
    files: Mapping[str, tuple[str, str]]


def provide_program(program: PinnedProgram, context: FetchContext) -> Path:
    """Return a program for this machine, which may be a Mac. Only the first call downloads it."""
    subdir = MACHINES[host_target()]
    path = context.cache / "programs" / f"{program.name}-{program.version}-{subdir}" / program.name
    if path.is_file():
        return path
    # The HTTP client is slow to import, and most builds download nothing.
    from builder.conda.download import CHANNEL, download_package, extract_package

    context.report(f"fetching {program.name} {program.version} from {CHANNEL}")
    make_dirs(path.parent)
    if subdir in program.files:
        file_name, sha256 = program.files[subdir]
        name = f"{subdir}/{file_name}"
    else:
        from builder.conda.solve import find_newest  # py-rattler is slow to import.

        newest = find_newest(f"{program.name} =={program.version}", subdir, context)
        name, sha256 = newest.file, newest.sha256
    package = download_package(name, sha256, context.cache, context.environ)
    with (
        translate_os_errors(context.cache),
        tempfile.TemporaryDirectory(prefix=".fetch-", dir=context.cache) as work_dir,
    ):
        extract_package(package, name, Path(work_dir))
        write_atomic(path, Path(work_dir, "bin", program.name).read_bytes(), mode=0o755)
    return path


def adapt_environ(
    environ: Mapping[str, str], prefix: Path, variables: Mapping[str, str]
) -> dict[str, str]:
    """Adapt the user's variables to the programs in `prefix`, whose package sets `variables`.

    The programs trust this machine's certificate authorities, which a company's registry may need.
    """
    # Unlike the steps, these programs could write to their own package.
    adapted = {**add_ca_variables(environ), "PYTHONDONTWRITEBYTECODE": "1"}
    for program, name in HOME_VARIABLES.items():
        if (prefix / "bin" / program).exists():
            adapted.pop(name, None)
            if name in variables:
                adapted[name] = variables[name].replace("$prefix", str(prefix))
    options = adapted.get("JAVA_TOOL_OPTIONS", "")
    store = next((path for path in JAVA_TRUST_STORES if Path(path).is_file()), None)
    if store and "trustStore=" not in options and (prefix / "bin/java").exists():
        adapted["JAVA_TOOL_OPTIONS"] = f"-Djavax.net.ssl.trustStore={store} {options}".strip()
    return adapted


@contextmanager
def link_tools(
    dependencies: Iterable[CondaDependency], context: FetchContext
) -> Iterator[FetchContext]:
    """Yield a context whose PATH starts with a temporary installation of conda-forge packages.

    Unlike a package, this needs no origin and no key. The next build reuses the downloads.
    """
    request = Request(host_target(), "build_deps", tuple(sorted(set(map(str, dependencies)))))
    if not request.requires or sys.platform != "linux":
        yield context
        return
    from builder.conda import link, solve  # py-rattler is slow to import.

    preferred = {
        package.name: package
        for entry in read_lock(context.plan_dir / LOCK_NAME)
        if entry.target == request.target
        for package in entry.packages
    }
    make_dirs(context.cache)
    environment = solve.solve(request, context, preferred.values())
    context.report(f"fetching {environment.describe()} from conda-forge")
    files = link.download_environment(environment, context)
    with (
        translate_os_errors(context.cache),
        tempfile.TemporaryDirectory(prefix=".fetch-", dir=context.cache) as work_dir,
    ):
        tree = Path(work_dir, "tools")
        link.link_environment(environment, files, tree, prefix=str(tree), work_dir=Path(work_dir))
        environ = adapt_environ(context.environ, tree, link.read_variables(tree, str(tree)))
        path = f"{tree}/bin:{environ.get('PATH') or HOST_PATH}"
        yield replace(context, environ=environ | {"PATH": path})
