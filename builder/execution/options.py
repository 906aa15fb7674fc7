"""The settings of a build."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Final

from hart.archive.package_format import PackageFormat
from hart.config.secret_names import is_internal_secret
from hart.ident import Ident
from hart.keys.cache import KeyCache
from hart.root import Root
from hart.target import Target, host_target

# The default compression levels. In Habitat's format, level 6 makes files a sixth smaller but takes
# eight times as long.
COMPRESSION: Final = {PackageFormat.HABITAT: 0, PackageFormat.STEAD: 6}


@dataclass(frozen=True, slots=True, kw_only=True)
class Options:
    """Build settings from the command line and the environment.

    `now_s` is the wall-clock time from which the default release is derived. The first entry in
    `formats` is the format of the main artifact in the results directory. The other formats are
    written alongside it.
    """

    root: Root
    keys: KeyCache
    results: Path
    environ: Mapping[str, str]
    now_s: float
    jobs: int
    channel: str
    origin: str | None = None
    release: str | None = None
    depot_url: str | None = None
    token: str | None = None
    proxy: str | None = None
    target: Target = field(default_factory=host_target)
    # Whether the plan's directory is already filtered down to the application's files, as it is on
    # a cluster worker.
    chosen: bool = False
    built: tuple[Ident, ...] = ()  # Releases to use for dependencies instead of the newest ones.
    if_changed: bool = False  # Whether to reuse the cached build if its inputs are unchanged.
    # Whether each signing key gets its own release of a conda-forge package. Hosts that trust only
    # this key could not install another signer's copy from a shared depot.
    has_release_per_key: bool = False
    is_for_other_root: bool = False  # Whether `root` is private to a deployment's builds.
    allow_private: bool = False  # Whether sources may be downloaded from private addresses.
    # Whether to clean up in the background because the caller is waiting for the result.
    hurry: bool = False
    sandbox: bool = True
    # Whether a missing bubblewrap is downloaded, and the build fails if it does not work.
    # Otherwise, the steps run without the sandbox in both cases.
    requires_sandbox: bool = False
    # Variables from `environ` to pass to the steps in addition to those that the plan lists.
    pass_env: tuple[str, ...] = ()
    # The variables and files that [image] names. If None, they are read on this machine.
    image_values: Mapping[str, bytes] | None = field(default=None, repr=False)
    # The layer cache that holds an image from the user's machine, and the hash of its inputs.
    received_image: tuple[str, str] | None = None
    provided_keys: tuple[str, ...] = ()  # The configuration keys that the deployment sets.
    service_group: str = ""  # The group that a fleet runs the package in, for use in messages.
    generates_secrets: bool = False  # Whether the deployment generates keys such as SECRET_KEY.
    # The dependencies, such as `conda:icu/78`, that restrict the build of PostgreSQL's plan.
    held_packages: tuple[str, ...] = ()
    compression: int | None = None  # None selects each format's default.
    formats: tuple[PackageFormat, ...] = (PackageFormat.HABITAT, PackageFormat.STEAD)
    uses_plan_format: bool = False  # Whether the plan's `format` chooses among several `formats`.

    @property
    def output_dirs(self) -> tuple[Path, Path]:
        """The directories that builds write to, which are never treated as build inputs."""
        return self.root.path, self.results

    def sets(self, variable: str) -> bool:
        """Return whether the deployment sets a variable of the application."""
        return variable.upper() in {key.removeprefix("env.").upper() for key in self.provided_keys}

    def provides(self, variable: str) -> bool:
        """Return whether the deployment sets a variable, or generates it for a plan that asks."""
        return self.sets(variable) or (self.generates_secrets and is_internal_secret(variable))


def parse_formats(choice: str) -> tuple[PackageFormat, ...]:
    """Return the package formats that a value of `--format` selects."""
    if choice == "both":
        return tuple(PackageFormat)
    return (PackageFormat(choice),)


def apply_plan_format(options: Options, choice: str) -> Options:
    """Return the options for a plan's own package.

    Its dependencies do not follow its choice, because other plans share them.
    """
    if options.uses_plan_format and len(options.formats) > 1:
        return replace(options, formats=parse_formats(choice))
    return options
