"""Choose the compilers, package managers and libraries that a build takes from conda-forge.

conda-forge's compilers do not see the build machine's libraries, so the commonest ones are detected
too.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable
from typing import Any, Final

from builder.detect.application import Application, Toolchain
from builder.plan.conda_dependency import CondaDependency
from builder.plan.runtime_series import choose_versions

# Python packages that publish no wheels for Linux, and the libraries that they link against.
PYTHON_SOURCE_PACKAGES: Final = {
    "mysqlclient": ("mysql-devel", "zlib"),
    "psycopg-c": ("libpq",),
    "psycopg2": ("libpq",),
    "python-ldap": ("openldap",),
    "uwsgi": ("libxcrypt", "zlib"),
}
LIBRARIES_BY_CRATE: Final = {"openssl-sys": "openssl", "pq-sys": "libpq"}
LIBRARIES_BY_HEADER: Final = {
    "curl/": "libcurl",
    "event2/": "libevent",
    "libpq-fe.h": "libpq",
    "openssl/": "openssl",
    "sqlite3.h": "libsqlite",
    "uv.h": "libuv",
    "zlib.h": "zlib",
}
# Matches a lock file's entry for a helper of addons that are compiled if there is no network.
NODE_ADDON_HELPER: Final = re.compile(
    r"""(?m)(?:^ *["'/]?|node_modules/|@mapbox/)"""
    r"""(?:bindings|nan|node-pre-gyp|prebuild-install)["@]"""
)
CGO_IMPORT: Final = re.compile(r'(?m)^import "C"')
CGO_MODULE: Final = re.compile(
    r"mattn/go-sqlite3|confluent-kafka-go|go-duckdb|duckdb-go|godror|pg_query_go|chai2010/webp"
)
CXX_SUFFIXES: Final = (".cc", ".cpp", ".cxx")


def format_dependency(name: str, requirement: str | None = None) -> str:
    return str(CondaDependency(name, choose_versions(name, requirement)))


def _format_all(*names: str) -> tuple[str, ...]:
    return tuple(map(format_dependency, dict.fromkeys(names)))


def choose_for_python(
    names: Collection[str], locked_packages: Iterable[dict[str, Any]], runtime: str
) -> Toolchain:
    """Return a compiler if a dependency must be built from its source distribution."""
    series = re.search(r"/3\.(\d+)(?:,|$)", runtime)
    minor = series[1] if series else r"\d+"
    usable_wheel = re.compile(rf"-(?:none|abi3|cp3{minor}m?)-(?:any|(?:many)?linux[^-]*)\.whl")
    sources = {name for name in names if name in PYTHON_SOURCE_PACKAGES} | {
        str(package.get("name"))
        for package in locked_packages
        if "sdist" in package and not usable_wheel.search(str(package.get("wheels")))
    }
    if not sources:
        return Toolchain()
    libraries = sorted(entry for name in sources for entry in PYTHON_SOURCE_PACKAGES.get(name, ()))
    return Toolchain(_format_all("gxx", "make", "pkg-config"), _format_all(*libraries))


def choose_for_node(
    root: Application, lock: str | None, node: str, *, is_runtime: bool
) -> Toolchain:
    """Return the package manager and node-gyp's tools. `node` is the dependency on Node.js."""
    text = root.lock_texts.get(lock or "", "")
    tools: tuple[str, ...] = ()
    if lock == "pnpm-lock.yaml" and re.match(r"lockfileVersion: '?9", text):
        tools = _format_all("pnpm")
    elif lock == "yarn.lock" and "__metadata:" not in text:
        tools = _format_all("yarn")
    # A package manager would otherwise bring another Node.js, which comes first on PATH.
    if node and (tools or not is_runtime):
        tools = (node, *tools)
    if root.has("binding.gyp") or NODE_ADDON_HELPER.search(text):
        # Old versions of node-gyp need distutils, which Python 3.12 has removed.
        tools += (*_format_all("gxx", "make"), format_dependency("python", "3.11"))
    return Toolchain(tools)


def uses_cgo(application: Application) -> bool:
    return bool(
        application.search(CGO_IMPORT, ".go") or CGO_MODULE.search(application.text("go.mod"))
    )


def choose_for_go(application: Application) -> Toolchain:
    minimum = re.search(r"(?m)^go[ \t]+(\d+(?:\.\d+)+)", application.text("go.mod"))
    versions = choose_versions("go", f"{minimum[1]}+" if minimum else None)
    if uses_cgo(application):
        return Toolchain((str(CondaDependency("go-cgo", versions)),))
    return Toolchain((str(CondaDependency("go-nocgo", versions)),))


def choose_for_rust(root: Application) -> Toolchain:
    pinned = re.search(r"""channel\s*=\s*["'](\d+(?:\.\d+)+)""", root.text("rust-toolchain.toml"))
    minimum = re.search(r"""rust-version\s*=\s*["'](\d+(?:\.\d+)+)""", root.text("Cargo.toml"))
    requirement = f"{minimum[1]}+" if minimum else None
    tools: tuple[str, ...] = (format_dependency("rust", pinned[1] if pinned else requirement),)
    crates = re.findall(r'(?m)^name = "(.+)"', root.lock_texts.get("Cargo.lock", ""))
    libraries = [name for crate, name in LIBRARIES_BY_CRATE.items() if crate in crates]
    tools += _format_all("gcc", *(name for name in ("cmake", "pkg-config") if name in crates))
    return Toolchain(tools, _format_all(*libraries))


def choose_for_c(application: Application, *tools: str) -> Toolchain:
    sources = application.iter_sources(".c", ".h", ".hpp", *CXX_SUFFIXES)
    headers = {name for _, text in sources for name in re.findall(r"include\s*<([\w.-]+/?)", text)}
    libraries = [name for header, name in LIBRARIES_BY_HEADER.items() if header in headers]
    # By default, CMake requires a C++ compiler even for C.
    needs_cxx = "cmake" in tools or any(path.endswith(CXX_SUFFIXES) for path in application.files)
    compiler = "gxx" if needs_cxx else "gcc"
    # Many makefiles ignore CFLAGS and LDFLAGS, but the compiler searches its own package.
    build_deps = _format_all(compiler, "make", "pkg-config", *tools, *libraries)
    return Toolchain(build_deps, _format_all(*libraries))
