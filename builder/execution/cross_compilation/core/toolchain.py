"""Configure common build tools for cross-compilation.

The tools are configured through environment variables that they already read, so a plan's steps
need no changes. Go can compile for any target. Rust needs the target's standard library, and C
needs a cross compiler on the host. The Python and Node.js package managers select prebuilt files.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from msgspec import Struct

from hart.target import Target

CMAKE_TOOLCHAIN_FILE_NAME: Final = "cross.cmake"
SHELL_FUNCTIONS_FILE_NAME: Final = "cross.sh"
GLIBC_MINOR_VERSIONS: Final = range(17, 35)  # Wheels for these run on every supported host.


class ArchitectureNames(Struct, frozen=True, kw_only=True):
    """The names that different tools use for one CPU architecture.

    `gnu` is the GNU triplet, which prefixes compiler names and is passed to `configure --host`.
    """

    gnu: str
    rust: str
    go: str
    node: str
    python: str


ARCHITECTURES: Final = {
    Target.X86_64_LINUX: ArchitectureNames(
        gnu="x86_64-linux-gnu",
        rust="x86_64-unknown-linux-gnu",
        go="amd64",
        node="x64",
        python="x86_64",
    ),
    Target.AARCH64_LINUX: ArchitectureNames(
        gnu="aarch64-linux-gnu",
        rust="aarch64-unknown-linux-gnu",
        go="arm64",
        node="arm64",
        python="aarch64",
    ),
}


def build_cross_variables(
    target: Target, host: Target, *, has_compiler: bool, steps: str
) -> dict[str, str]:
    """Return the cross-compilation variables, or {} for a native build.

    `steps` is the directory of the CMake toolchain file, as the build steps see it.
    """
    if target == host:
        return {}
    machine = ARCHITECTURES[target]
    gnu = machine.gnu
    tools = {"CC": "gcc", "CXX": "g++"} | {
        name: name.lower()
        for name in ("AR", "AS", "LD", "NM", "OBJCOPY", "OBJDUMP", "RANLIB", "STRIP")
    }
    compilers = {name: f"{gnu}-{tool}" for name, tool in tools.items()}
    # Configure scripts read these as the values of --build and --host.
    build_alias = ARCHITECTURES[host].gnu if host in ARCHITECTURES else str(host)
    configure = {"build_alias": build_alias, "host_alias": gnu}
    return {
        **compilers,
        **configure,
        "HOST_CC": "cc",  # The compiler for programs that run during the build.
        "HOST_CXX": "c++",
        "CMAKE_TOOLCHAIN_FILE": f"{steps}/{CMAKE_TOOLCHAIN_FILE_NAME}",
        "PKG_CONFIG_LIBDIR": (
            f"/usr/lib/{gnu}/pkgconfig:/usr/{gnu}/lib/pkgconfig:/usr/share/pkgconfig"
        ),
        "GOOS": "linux",
        "GOARCH": machine.go,
        "CGO_ENABLED": "1" if has_compiler else "0",
        "CARGO_BUILD_TARGET": machine.rust,
        f"CARGO_TARGET_{machine.rust.upper().replace('-', '_')}_LINKER": f"{gnu}-gcc",
        **build_npm_variables(target, host),
        "npm_config_arch": machine.node,  # Used by node-gyp.
        "PIP_PLATFORM": " ".join(iter_wheel_platforms(target)),
        "PIP_ONLY_BINARY": ":all:",
        "QEMU_LD_PREFIX": f"/usr/{gnu}",
    }


def build_npm_variables(target: Target, host: Target) -> dict[str, str]:
    """Return the variables that make npm select packages for the target architecture."""
    if target == host:
        return {}
    return {"npm_config_cpu": ARCHITECTURES[target].node, "npm_config_os": "linux"}


def iter_wheel_platforms(target: Target) -> Iterator[str]:
    """Yield the wheel platform tags that are compatible with the target, newest first."""
    machine = ARCHITECTURES[target].python
    yield from (f"manylinux_2_{minor}_{machine}" for minor in reversed(GLIBC_MINOR_VERSIONS))
    yield from (f"manylinux2014_{machine}", f"linux_{machine}")


def render_cmake_toolchain(target: Target) -> str:
    """Return the CMake toolchain file. CMake reads the compilers from the environment."""
    machine = ARCHITECTURES[target]
    return f"""\
set(CMAKE_SYSTEM_NAME Linux)
set(CMAKE_SYSTEM_PROCESSOR {machine.python})
set(CMAKE_FIND_ROOT_PATH /usr/{machine.gnu})
set(CMAKE_FIND_ROOT_PATH_MODE_PROGRAM NEVER)
"""


def render_shell_functions(target: Target) -> str:
    """Return a shell wrapper that copies Cargo's output to its usual location.

    When cross-compiling, Cargo writes executables to a target-specific directory, but build steps
    expect them in target/release.
    """
    return f"""\
cargo() {{
  command cargo "$@" || return
  for made in "${{CARGO_TARGET_DIR:-target}}/{ARCHITECTURES[target].rust}"/*/; do
    [ -d "$made" ] || continue
    kept="${{CARGO_TARGET_DIR:-target}}/$(basename "$made")"
    mkdir -p "$kept"
    find "$made" -maxdepth 1 -type f ! -name '.*' -exec cp -f -t "$kept" {{}} +
  done
}}
"""
