"""Run the package managers of a plan's dependencies outside its build steps."""

from __future__ import annotations

import sys
import tempfile
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Final

from builder.conda.core.environment import Request
from builder.conda.lock import LOCK_NAME, read_lock
from builder.execution.environment import HOST_PATH
from builder.plan.conda_dependency import CondaDependency
from builder.source.scheme import FetchContext
from hart.installed.host_environment import add_ca_variables
from hart.target import host_target
from steadlib.files import make_dirs, translate_os_errors

JAVA_TRUST_STORES: Final = ("/etc/ssl/certs/java/cacerts", "/etc/pki/java/cacerts")
# These variables would point a toolchain to the files of the user's own installation.
HOME_VARIABLES: Final = {"go": "GOROOT", "java": "JAVA_HOME", "python3": "PYTHONHOME"}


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
