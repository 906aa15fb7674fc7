"""Copy the running Python interpreter and its libraries to a relocatable directory.

    python3 copy_interpreter.py DIRECTORY PATCHELF

The copy takes only the C library and the CA certificates from the host on which it runs. That host
needs the same version of the C library as the build host, or a newer one.

This script runs in the interpreter that is being copied, so it must not import Stead.
"""

from __future__ import annotations

import compileall
import os
import py_compile
import re
import shutil
import ssl
import subprocess
import sys
import sysconfig
from fnmatch import fnmatchcase
from pathlib import Path

# Tests, GUI modules and modules that need additional libraries, such as curses, are not copied.
EXCLUDED = (
    "__pycache__", "test", "tests", "idlelib", "tkinter", "turtledemo", "turtle.py", "lib2to3",
    "ensurepip", "pydoc_data", "config-*", "site-packages", "dist-packages", "_tkinter*.so",
    "_test*.so", "_ctypes_test*.so", "xx*.so", "_xxtest*.so", "nis.*.so", "_curses*.so",
    "readline*.so", "_dbm*.so", "_gdbm*.so", "ossaudiodev*.so",
)  # fmt: skip
# Matches the libraries that every host has, such as libc.so.6 and ld-linux-x86-64.so.2.
C_LIBRARY = re.compile(
    r"(ld-linux.*|ld-musl.*|linux-vdso|lib(c|m|dl|rt|pthread|util|resolv|nsl|anl|gcc_s))\.so(\.\d+)*"
)

SITECUSTOMIZE = """\
import os

# Hosts without time zones use those of the package; TZDIR is for the C library.
if not any(map(os.path.isdir, {zones!r})):
    own = os.path.join(os.path.dirname(os.path.dirname(os.path.dirname(os.path.abspath(__file__)))), "share", "zoneinfo")
    os.environ.setdefault("PYTHONTZPATH", own)
    os.environ.setdefault("TZDIR", own)

# This interpreter looks for certificates where its build host had them.
if not any(map(os.path.exists, {known!r})):
    for name in ("/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt", "/etc/ssl/ca-bundle.pem", "/etc/ssl/cert.pem"):
        if os.path.exists(name):
            os.environ.setdefault("SSL_CERT_FILE", name)
            break
"""  # noqa: E501


def main(destination: Path, patchelf: str) -> None:
    name = f"python{sys.version_info.major}.{sys.version_info.minor}"
    lib_dir = destination / "lib"
    stdlib_dir = lib_dir / name
    program = destination / "bin" / name
    _copy_executable(program)
    original_extensions_dir = _copy_standard_library(stdlib_dir)
    if (platlibdir := getattr(sys, "platlibdir", "lib")) != "lib":  # Fedora's is lib64.
        (destination / platlibdir).symlink_to("lib")
    extensions = sorted((stdlib_dir / "lib-dynload").glob("*.so"))
    binaries = [program, *extensions]
    # ldd must examine the originals, because their search paths may be relative to their location.
    originals = [
        Path(os.path.realpath(sys.executable)),
        *(original_extensions_dir / module.name for module in extensions),
    ]
    for path in list_shared_libraries(originals):
        shutil.copyfile(path, lib_dir / path.name)
        (lib_dir / path.name).chmod(0o755)
        binaries.append(lib_dir / path.name)
    if strip := shutil.which("strip"):
        subprocess.run([strip, "--strip-unneeded", *binaries], check=True)
    for path in binaries:
        rpath = f"$ORIGIN/{os.path.relpath(lib_dir, path.parent)}"
        subprocess.run([patchelf, "--set-rpath", rpath, path], check=True)
    _add_host_fallbacks(destination, stdlib_dir)
    # Use unchecked bytecode, because services run as users that cannot rewrite stale files.
    compileall.compile_dir(
        stdlib_dir,
        quiet=1,
        stripdir=str(destination.parent),
        prependdir="/",
        invalidation_mode=py_compile.PycInvalidationMode.UNCHECKED_HASH,
    )


def _copy_executable(program: Path) -> None:
    """Copy the interpreter, bypassing any virtual environment, and link `python3` to the copy."""
    program.parent.mkdir(parents=True)
    shutil.copyfile(
        os.path.realpath(getattr(sys, "_base_executable", None) or sys.executable), program
    )
    program.chmod(0o755)
    (program.parent / "python3").symlink_to(program.name)


def _copy_standard_library(stdlib_dir: Path) -> Path:
    """Copy the standard library, and return the original directory of its extension modules."""
    shutil.copytree(Path(os.__file__).parent, stdlib_dir, ignore=select_excluded, symlinks=False)
    extensions_dir = Path(next(path for path in sys.path if path.endswith("lib-dynload")))
    if not (stdlib_dir / "lib-dynload").is_dir():  # Some distributions install them elsewhere.
        shutil.copytree(extensions_dir, stdlib_dir / "lib-dynload", ignore=select_excluded)
    return extensions_dir


def _add_host_fallbacks(destination: Path, stdlib_dir: Path) -> None:
    """Prepare the copy for hosts that lack time zones or keep their CA certificates elsewhere."""
    verify_paths = ssl.get_default_verify_paths()
    certificate_paths = (verify_paths.openssl_cafile, verify_paths.openssl_capath)
    zone_dirs = (sysconfig.get_config_var("TZPATH") or "/usr/share/zoneinfo").split(":")
    write_sitecustomize(stdlib_dir, certificate_paths, zone_dirs)
    if zoneinfo_dir := next(filter(os.path.isdir, zone_dirs), None):
        shutil.copytree(
            zoneinfo_dir,
            destination / "share/zoneinfo",
            ignore=shutil.ignore_patterns("localtime", "posix", "posixrules", "right"),
        )


def write_sitecustomize(
    stdlib_dir: Path, certificate_paths: tuple[str, ...], zone_dirs: list[str]
) -> None:
    """Add the fallbacks for hosts that lack the paths that are compiled into the interpreter."""
    (stdlib_dir / "sitecustomize.py").write_text(
        SITECUSTOMIZE.format(known=certificate_paths, zones=zone_dirs)
    )


def select_excluded(_directory: str, names: list[str]) -> list[str]:
    return [name for name in names if any(fnmatchcase(name, pattern) for pattern in EXCLUDED)]


def list_shared_libraries(programs: list[Path]) -> list[Path]:
    """Return the shared libraries that the programs load, except for the C library."""
    ldd_output = subprocess.run(
        ["ldd", *programs], capture_output=True, text=True, check=True
    ).stdout
    # ldd prints "libz.so.1 => /lib/libz.so.1 (0x7f...)" or "libz.so.1 => not found".
    paths_by_name = dict(re.findall(r"^\s+(\S+) => (/.*) \(0x", ldd_output, re.MULTILINE))
    if missing := re.findall(r"^\s+(\S+) => not found", ldd_output, re.MULTILINE):
        sys.exit(
            "this Python needs libraries that are not on this host: "
            f"{', '.join(sorted(set(missing)))}"
        )
    return [
        Path(paths_by_name[name]) for name in sorted(paths_by_name) if not C_LIBRARY.fullmatch(name)
    ]


if __name__ == "__main__":
    main(Path(sys.argv[1]), sys.argv[2])
