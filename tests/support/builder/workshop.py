"""Build and install packages in a temporary Stead root directory, without the command line."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from textwrap import dedent

from builder.build import Built, build
from builder.execution.options import Options
from builder.execution.reporter import Reporter
from hart.archive.extract import read_metafiles
from hart.artifact import read_header, verify
from hart.installed.tree import InstalledPackage, InstalledTree
from hart.keys.cache import KeyCache, generate_signing_pair
from hart.root import Root

RELEASE = "20260102030405"
HOST_ENV = {"PATH": "/usr/local/bin:/usr/bin:/bin"}


class Workshop:
    """A temporary Stead root directory with a signing key and default build options."""

    def __init__(self, base: Path, *, origin: str = "acme") -> None:
        self.base = base
        self.root = Root(base / "root")
        self.keys = KeyCache(base / "keys")
        self.keys.path.mkdir(parents=True, exist_ok=True, mode=0o700)
        self.keys.store_pair(generate_signing_pair(origin, "20260101000000", seed=b"s" * 32))
        self.options = Options(
            root=self.root,
            keys=self.keys,
            results=base / "results",
            environ=HOST_ENV,
            now_s=1_800_000_000.0,
            jobs=1,
            channel="stable",
            origin=origin,
            release=RELEASE,
        )

    def plan(self, text: str, *, name: str = "plan", file: str = "plan.toml", **files: str) -> Path:
        """Write a plan (a build recipe) and additional files, and return their directory.

        In the keywords that name the files, `__` stands for a slash and `_dot_` for a dot.
        """
        folder = self.base / name
        folder.mkdir(parents=True, exist_ok=True)
        (folder / file).write_text(dedent(text))
        for key, content in files.items():
            path = folder / key.replace("__", "/").replace("_dot_", ".")
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(dedent(content))
        return folder

    def build(self, folder: Path, **changes: object) -> Built:
        return build(folder, replace(self.options, **changes), Reporter())  # type: ignore[arg-type]

    def install(self, built: Built) -> InstalledPackage:
        return InstalledTree(self.root).install(built.path, self.keys.public)

    def metafiles(self, built: Built) -> dict[str, bytes]:
        """Verify the artifact's signature, and return its metadata files by name."""
        with built.path.open("rb") as stream:
            verify(stream, self.keys.public, thing=built.path.name)
            stream.seek(0)
            read_header(stream)
            return read_metafiles(stream)

    def leftovers(self) -> list[str]:
        """List the installed files and cached artifacts. A failed build must leave none."""
        files = [
            path
            for subdirectory in ("pkgs", "cache/artifacts")
            for path in (self.root.path / subdirectory).rglob("*")
            if path.is_file()
        ]
        return sorted(str(path.relative_to(self.root.path)) for path in files)
