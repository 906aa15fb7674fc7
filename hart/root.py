"""Define the layout of Stead's root directory, which is `/hab` by default.

Choosing another root with `--root` or `STEAD_ROOT` lets Stead run without root privileges. Paths
inside an artifact always start with `hab/pkgs/`.
"""

from __future__ import annotations

import os
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from hart.ident import Ident
from steadlib.errors import UsageError

DEFAULT_ROOT = Path("/hab")
# Maps the first character of a path to an error message. This shell syntax remains unexpanded in a
# systemd unit file or an --env-file.
SHELL_ONLY = {'"': "has quotation marks", "'": "has quotation marks", "~": "starts with ~"}


@dataclass(frozen=True, slots=True)
class Root:
    """A directory that holds packages, caches and services. `path` is absolute."""

    path: Path

    @classmethod
    def choose(cls, option: str | None, environ: Mapping[str, str]) -> Root:
        """Return the root from `--root`, falling back to `STEAD_ROOT` and then `/hab`.

        The path is embedded in packages, so it is made absolute and stripped of `..` and repeated
        slashes. Raise UsageError if it cannot be used in PATH or in a metafile.
        """
        path = option or environ.get("STEAD_ROOT") or str(DEFAULT_ROOT)
        if ":" in path or not path.isprintable():
            raise UsageError(
                f"root {path!r}",
                "must not contain `:` or control characters: it becomes part of PATH",
            )
        if cause := SHELL_ONLY.get(path[0]):
            raise UsageError(
                f"root {path!r}",
                f"{cause}, which only a shell interprets",
                next="use a plain absolute path",
            )
        # abspath is used because Path.absolute() keeps `..` and Path.resolve() reads the disk.
        return cls(Path("/", os.path.abspath(path).lstrip("/")))  # noqa: PTH100

    @property
    def pkgs(self) -> Path:
        return self.path / "pkgs"

    @property
    def artifacts(self) -> Path:
        """The directory of downloaded and built `.hart` files."""
        return self.path / "cache" / "artifacts"

    @property
    def keys(self) -> Path:
        return self.path / "cache" / "keys"

    @property
    def channels(self) -> Path:
        """The directory with the latest signed state of each channel this host has followed."""
        return self.path / "cache" / "channels"

    @property
    def sources(self) -> Path:
        return self.path / "cache" / "src"

    @property
    def sup(self) -> Path:
        """The supervisor's state directory."""
        return self.path / "sup" / "default"

    @property
    def control_socket(self) -> Path:
        return self.sup / "control.sock"

    def package(self, ident: Ident) -> Path:
        """Return the installation directory of a release."""
        assert ident.version is not None, ident
        assert ident.release is not None, ident
        return self.path.joinpath("pkgs", ident.origin, ident.name, ident.version, ident.release)

    def service(self, name: str) -> Path:
        return self.path / "svc" / name

    @property
    def user(self) -> Path:
        """The directory of the operator's configuration overrides for each service."""
        return self.path / "user"

    def user_config(self, name: str) -> Path:
        return self.path.joinpath("user", name, "config", "user.toml")
