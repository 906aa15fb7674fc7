"""Provide Debian's pasta for arm64, for which conda-forge does not build it."""

from __future__ import annotations

from pathlib import Path
from typing import Final

from builder.outputs.attestations.core.component import Component, make_component
from builder.runtimes.packaged_python.c_library import use_c17_parsers
from builder.source.pinned_deb import PinnedDeb, fetch_deb, read_member
from builder.source.scheme import FetchContext
from steadlib.files import make_dirs, translate_os_errors, write_atomic

VERSION: Final = "0.0~git20250503.587980c-2+deb13u1"
PACKAGE: Final = PinnedDeb(
    title="pasta, which connects images to the network",
    path=f"pool/main/p/passt/passt_{VERSION}_arm64.deb",
    sha256="0135054dc9ce4509553f25d6dfb8121679b5476a825be5bad0f296bfc092ce87",
    sha1="3ea1486e5e5b7f72a133141db93400c288ea82e4",
)


def install_pasta(tree: Path, context: FetchContext) -> Component:
    """Add bin/pasta and its license to a package's tree, and return its entry for the SBOM."""
    with translate_os_errors(context.cache):
        package = fetch_deb(PACKAGE, context.cache).read_bytes()
    for name, data, mode in (
        ("bin/pasta", use_c17_parsers(read_member(package, "usr/bin/pasta")), 0o755),
        ("licenses/passt/copyright", read_member(package, "usr/share/doc/passt/copyright"), 0o644),
    ):
        make_dirs((tree / name).parent)
        write_atomic(tree / name, data, mode=mode, durable=False)
    return make_component(
        "deb",
        "debian/passt",
        VERSION,
        licenses=["GPL-2.0-or-later", "BSD-3-Clause"],
        hashes={"SHA-256": PACKAGE.sha256},
        qualifiers={"arch": "arm64", "distro": "debian-13"},
    )
