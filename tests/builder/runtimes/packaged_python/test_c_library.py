"""Tests for keeping packaged binaries compatible with older glibc versions."""

from __future__ import annotations

import ctypes
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from builder.runtimes.packaged_python.c_library import (
    find_required_glibc,
    main,
    use_older_functions,
)

pytestmark = pytest.mark.skipif(shutil.which("cc") is None, reason="needs a C compiler")


def compile_library(folder: Path, name: str, code: str) -> Path:
    """Compile C code into a shared library and return its path."""
    folder.mkdir(exist_ok=True)
    (folder / "code.c").write_text(code)
    subprocess.run(
        ["cc", "-shared", "-fPIC", "-O0", "-o", folder / name, folder / "code.c", "-lm"], check=True
    )
    return folder / name


def test_unchanged_function_is_relinked_to_its_oldest_symbol_version(tmp_path: Path) -> None:
    """On newer hosts, the linker selects `hypot` from glibc 2.35, which gives the same results."""
    code = (
        "double hypot(double, double);\ndouble sqrt(double);\n"
        "double far(double a, double b) { return sqrt(hypot(a, b)); }\n"
    )
    library = compile_library(tmp_path / "lib", "libfar.so", code)
    use_older_functions(library.parent)
    required_version, _ = find_required_glibc(library.parent)
    assert required_version < (2, 30)
    far = ctypes.CDLL(str(library)).far
    far.argtypes, far.restype = [ctypes.c_double] * 2, ctypes.c_double
    assert far(0, 16) == 4


def test_too_new_glibc_requirement_fails_the_build(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """`memcpy` requires glibc 2.14 on x86-64 and 2.17 on aarch64."""
    library = compile_library(
        tmp_path / "lib",
        "libcopy.so",
        "#include <string.h>\nvoid *copy(void *a, void *b, int n) { return memcpy(a, b, n); }\n",
    )
    (library.parent / "link.so").symlink_to(library.name)
    # `main` takes the oldest supported version, and prints the version that is required.
    main(library.parent, "2.34")
    assert capsys.readouterr().out.strip() in ("2.14", "2.17")
    with pytest.raises(
        SystemExit,
        match=(
            r"libcopy\.so: requires glibc 2\.1\d, but the oldest supported version is 2\.2\n"
            r"  next: build on an older system"
        ),
    ):
        main(library.parent, "2.2")


def test_non_elf_files_are_ignored(tmp_path: Path) -> None:
    (tmp_path / "text").write_text("\x7fELF is how a program begins\n")
    (tmp_path / "cut").write_bytes(Path(sys.executable).resolve().read_bytes()[:3])
    # Version 2.0 is the result when no file requires glibc.
    assert find_required_glibc(tmp_path)[0] == (2, 0)
