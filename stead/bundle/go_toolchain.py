"""Download the pinned Go toolchain, which the Go project publishes as a module.

Another Go performs the download, so that the user's module proxy and its credentials apply.
"""

from __future__ import annotations

import os
import shutil
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from steadlib.errors import UnavailableError
from steadlib.linux.program import run_program

MODULE: Final = "golang.org/toolchain"
GO_MOD_CHECKSUM: Final = "h1:8wlg68NqwW7eMnI1aABk/C2pDYXj8mrMY4TyRfiLeS0="  # All versions share it.


def provide_toolchain(
    version: str, checksum: str, parent_dir: Path, environ: Mapping[str, str]
) -> Path:
    """Return the toolchain's GOROOT, downloading it with the `go` on PATH if necessary.

    `version` and `checksum` are those of the module, as they would appear in go.sum.
    """
    directory = parent_dir / version
    if directory.is_dir():
        return directory
    work_dir = parent_dir / "go-toolchain.partial"
    shutil.rmtree(work_dir, ignore_errors=True)
    work_dir.mkdir(parents=True)
    (work_dir / "go.mod").write_text("module download\n")
    (work_dir / "go.sum").write_text(
        f"{MODULE} {version} {checksum}\n{MODULE} {version}/go.mod {GO_MOD_CHECKSUM}\n"
    )
    result = run_program(
        ["go", "mod", "download", "-modcacherw", f"{MODULE}@{version}"],
        cwd=work_dir,
        environ={**environ, "GOMODCACHE": str(work_dir / "modules"), "GOWORK": "off"},
    )
    if not result.ok:
        details = " ".join(result.error_output.decode("utf-8", "replace").split())
        raise UnavailableError(
            f"{MODULE}@{version}",
            f"cannot be downloaded: {details or result.reason}",
            next="check the network and HTTPS_PROXY, or set GOPROXY to a mirror of Go's modules",
        )
    module_dir = work_dir / "modules" / f"{MODULE}@{version}"
    # A module can contain neither executable files nor other modules.
    for program in (*module_dir.glob("bin/*"), *module_dir.glob("pkg/tool/*/*")):
        program.chmod(0o755)
    for manifest in list(module_dir.rglob("_go.mod")):
        manifest.rename(manifest.with_name("go.mod"))
    os.sync()  # After a power cut, the final name must not refer to incomplete files.
    module_dir.rename(directory)
    shutil.rmtree(work_dir)
    return directory
