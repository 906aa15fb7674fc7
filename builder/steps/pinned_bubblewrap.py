"""Provide bubblewrap to a build that must have a sandbox, on a machine that lacks the program.

It comes from Debian, because conda-forge has no build for arm64, and its newest version lets a
step create files outside the sandbox (CVE-2026-87766). The program needs glibc 2.34, libcap and
libselinux.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from builder.execution.sandbox.host import (
    PINNED_VERSION,
    Bubblewrap,
    find_bubblewrap,
    get_pinned_program,
)
from builder.source.pinned_deb import PinnedDeb, fetch_deb, read_member
from hart.root import Root
from hart.target import Target, host_target
from steadlib.errors import ErrorCode, UnavailableError
from steadlib.files import make_dirs, translate_os_errors, write_atomic

POOL_PREFIX: Final = f"pool/updates/main/b/bubblewrap/bubblewrap_{PINNED_VERSION}"
PACKAGES: Final = {
    Target.X86_64_LINUX: PinnedDeb(
        title="bubblewrap",
        label="Debian-Security",
        path=f"{POOL_PREFIX}_amd64.deb",
        sha256="08b08c593add4c5510f0198e4478b8a6aeff36df227d33d92bbf8317a4e22723",
        sha1="b6687f169d528d22be7c45ba9f94f1c854b2c767",
    ),
    Target.AARCH64_LINUX: PinnedDeb(
        title="bubblewrap",
        label="Debian-Security",
        path=f"{POOL_PREFIX}_arm64.deb",
        sha256="759183661aceed5ce6e644d041ea0adb7a2cc63eab4d88c10eab494006d26a8f",
        sha1="1350976bef64eda955a945caf7222256107f905b",
    ),
}


def provide_bubblewrap(root: Root, environ: Mapping[str, str]) -> Bubblewrap:
    """Find bubblewrap, after downloading it if this machine has none."""
    bubblewrap = find_bubblewrap(root, environ)
    if not bubblewrap.is_missing or host_target() not in PACKAGES:
        return bubblewrap
    try:
        package = fetch_deb(PACKAGES[host_target()], root.sources)
    except UnavailableError as error:
        reason = f"{bubblewrap.reason}, and {error.cause}"
        return Bubblewrap(program="", reason=reason, advice=bubblewrap.advice, is_missing=True)
    path = get_pinned_program(root)
    make_dirs(path.parent)
    with translate_os_errors(package):
        write_atomic(path, read_member(package.read_bytes(), "usr/bin/bwrap"), mode=0o755)
    return find_bubblewrap(root, environ)


def require_bubblewrap(root: Root, environ: Mapping[str, str]) -> Bubblewrap:
    """Return a bubblewrap that works, or refuse the build.

    The error's `missing_for` is the target for which the download has failed, or "".
    """
    bubblewrap = provide_bubblewrap(root, environ)
    if not bubblewrap.program:
        raise UnavailableError(
            "the build",
            f"has no sandbox: {bubblewrap.reason}",
            next=f"on the machine that builds: {bubblewrap.advice}; or, to let the build's steps "
            "read your files and use the network, set STEAD_NO_SANDBOX=1",
            error_code=ErrorCode.NO_SANDBOX,
            missing_for=str(host_target()) if bubblewrap.is_missing else "",
        )
    return bubblewrap
