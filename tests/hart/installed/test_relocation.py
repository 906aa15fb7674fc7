"""Tests for rewriting embedded paths when a package is installed under a different root."""

from pathlib import Path

from hypothesis import given
from hypothesis import strategies as st

from hart.ident import Ident
from hart.installed.relocation import relocate, replace_prefix
from hart.metafiles import Metadata
from hart.target import host_target

METADATA = Metadata(
    ident=Ident.parse("acme/a/1/20260101000000"), target=host_target(), has_relocations=True
)
OLD_PREFIX = METADATA.prefix


@given(st.sampled_from(["/h", "/srv/hab", "/" + "x" * 100]), st.integers(1, 3), st.binary())
def test_a_binary_keeps_its_layout_and_can_be_restored(root, count, trailing_bytes):
    """The binary reserves 256 bytes per path, so NUL padding absorbs the change in length."""
    new_prefix = OLD_PREFIX.replace("/hab", root)
    original = (f"{OLD_PREFIX}/lib:" * count).encode().ljust(256 * count, b"\0") + trailing_bytes
    relocated = replace_prefix(original, OLD_PREFIX, new_prefix, is_binary=True)
    assert (
        relocated
        == (f"{new_prefix}/lib:" * count).encode().ljust(256 * count, b"\0") + trailing_bytes
    )
    assert replace_prefix(relocated, new_prefix, OLD_PREFIX, is_binary=True) == original


def test_files_outside_the_package_are_never_rewritten(tmp_path):
    package, outside = tmp_path / "package", tmp_path / "outside"
    package.mkdir()
    for path in (outside, package / "inside"):
        path.write_text(OLD_PREFIX)
    (package / "link").symlink_to(tmp_path)
    # Each line has the space reserved for the prefix (0 for a text file) and a file to rewrite.
    (package / "RELOCATIONS").write_text(f"0 ../outside\n0 {outside}\n0 link/outside\n0 inside\n")
    relocate(package, METADATA, Path("/new"))
    assert (outside.read_text(), (package / "inside").read_text()) == (OLD_PREFIX, "/new")
