"""The reply types of the operations in operations.py."""

from msgspec import Struct, field


class IncludedPackage(Struct, kw_only=True, omit_defaults=True):
    """An installed runtime or server that was built from one of Stead's own plans."""

    ident: str
    built_at: float
    requirement: str | None  # The versions that the application's plan accepts.
    manifest: str
    libraries: list[str]  # The shared libraries that were copied from the build machine.
    conda_files: list[str] = []  # The conda-forge files in the package and its dependencies.
    conda_role: str = ""  # "deps" or "build_deps", if the application's conda.lock pins it.
    target: str = ""
    # Whether it is a server that lacks settings of today's plan, such as those of a declared login.
    has_older_plan: bool = field(default=False, name="lacks_logins")


class PackageUpdate(Struct, kw_only=True):
    """An included package that is outdated for `reason`, or that could not be checked."""

    ident: str
    reason: str = ""
    error: str = ""
    replacement: str = ""  # The new release, if the package has been rebuilt.
    conda_lock: str = ""  # The new text of conda.lock, if that pins the package.


class BuilderFacts(Struct, kw_only=True):
    target: str
    engine: str = ""  # The image builder that works on the machine, if any.


class Artifact(Struct, kw_only=True):
    """A package archive and the name of the key that signed it."""

    ident: str
    path: str
    key: str
    size: int
    glibc: str = ""  # The version that the package needs.


class HeldPackages(Struct, kw_only=True):
    """A host's installed releases, and the names of its package archives and key files."""

    installed: list[str]
    packages: list[str]
    keys: list[str]
