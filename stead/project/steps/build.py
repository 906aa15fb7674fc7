"""Build a project's packages, either locally or on a Linux host over SSH.

The build is run by an agent, a `stead agent` process on the build machine. A remote builder
usually gets an image from the user's machine (see local_image.py).
"""

from __future__ import annotations

import io
import os
import platform
import re
import sys
import tarfile
from collections.abc import Iterable, Iterator, Mapping
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager, suppress
from functools import cached_property
from pathlib import Path
from typing import IO, TYPE_CHECKING, Final, NamedTuple

import msgspec
from msgspec.structs import replace

from hart.archive.entry_reader import read_tar_stream
from hart.archive.members import MemberKind
from hart.archive.tree_writer import move_tree, open_staging_dir, write_entries
from hart.image.build_values import locate_files, read_values
from hart.runtime.backing_services import BACKING_SERVICES
from hart.target import Target
from hart.toml import loads
from stead.project import commit
from stead.project.agent_protocol.operations import (
    BuildPackage,
    CheckPackages,
    InitPlan,
    ListArtifacts,
    Lock,
    OpenWorkplace,
    Pack,
    TidyBuilds,
    Unpack,
    UploadPackages,
)
from stead.project.agent_protocol.replies import IncludedPackage, Package, PackageUpdate
from stead.project.configuration.project_file import Login, Project
from stead.project.data_rules import find_data_paths
from stead.project.hosts import Hosts
from stead.project.preflight import check_glibc
from stead.project.ssh_transport.connection import Agent
from stead.project.ssh_transport.ssh import Ssh
from steadlib.cli.console import say
from steadlib.cli.live_line import show_still_running
from steadlib.errors import FormatError
from steadlib.files import read_text, walk, write_atomic
from steadlib.git import require_complete_checkout
from steadlib.limits import LOCK_FILE_MAX, PLAN_MAX, TOML_MAX

if TYPE_CHECKING:
    from stead.project.steps.local_image import LocalImage

PLAN_PATHS: Final = ("habitat/plan.toml", "habitat/plan.sh", "plan.toml", "plan.sh")
# The paths that `plan init` and the first build create.
GENERATED_PATHS: Final = ("habitat", "plan.toml", "pylock.toml", "conda.lock")
# Paths that are never sent to a remote builder, such as `.git/config` or `web/.env.local`.
EXCLUDED_PATH: Final = re.compile(
    r"(?:^|/)(?:\.git|\.venv|node_modules|__pycache__|\.env(?:\.local|\.production)?"
    r"|\.stead-build-\w+)(?:/|$)"
)


def choose_builder(project: Project, architecture: str) -> Login | None:
    """Return the host that builds for an architecture, or None to build locally."""
    if project.builder:
        return project.builder
    can_build_locally = (sys.platform, platform.machine()) == ("linux", architecture)
    return None if can_build_locally else project.hosts[0]


def find_conda_lock(project_dir: Path) -> Path | None:
    plans = (project_dir / name for name in PLAN_PATHS)
    locks = (plan.with_name("conda.lock") for plan in plans if plan.exists())
    return next(filter(Path.exists, locks), None)


def start_local_agent(hosts: Hosts) -> Future[Agent] | None:
    """Start this machine's agent in the background, if the project will probably be built here."""
    if choose_builder(hosts.project, platform.machine()) is not None:
        return None
    cleanup = hosts.enter_context(ExitStack())

    def start() -> Agent:
        agent = cleanup.enter_context(closing(Agent(None, as_root=False)))
        agent.call(OpenWorkplace(""))  # This makes the agent import its operations.
        return agent

    return hosts.enter_context(ThreadPoolExecutor(1)).submit(start)


class PlanChoice(NamedTuple):
    """The options --image, --native and --accept."""

    image: str = ""
    native: bool = False
    accepted: tuple[str, ...] = ()

    @property
    def changes_plan(self) -> bool:
        return bool(self.image or self.native)


def check_questions(project: Project, project_dir: Path, choice: PlanChoice) -> None:
    if (project_dir / "habitat/questions.toml").exists():
        from stead.project.plan_questions import require_answers  # Few deployments need this.

        require_answers(project, project_dir, choice.accepted)


def check_new_builder(ssh: Ssh, architecture: str, project_dir: Path, choice: PlanChoice) -> None:
    """Refuse a Dockerfile that no machine can build. A new build host has no image to reuse."""
    if choice.image:
        path = project_dir / choice.image
        name_match = re.search(r"(?i)(?:docker|container)file(?!.*\.(?:tar|tgz|oci))", path.name)
        is_chosen = bool(name_match) and path.is_file()
    else:
        is_chosen = bool(_read_plan_outline(project_dir).image.dockerfile)
    has_plan = any((project_dir / name).exists() for name in PLAN_PATHS)
    if not choice.native and (is_chosen or not (has_plan or choice.image)):
        from stead.project.steps.local_image import check_engine  # This loads much of the builder.

        check_engine(ssh, project_dir, Target.parse(f"{architecture}-linux"), is_chosen=is_chosen)


class Builder:
    """The machine that builds a project's packages.

    The user's private signing key is stored on this machine and never leaves it.
    """

    def __init__(
        self,
        hosts: Hosts,
        ssh: Ssh | None,
        glibc_by_host: Mapping[Login, str] | None = None,
        choice: PlanChoice | None = None,
        local_agent: Future[Agent] | None = None,
    ) -> None:
        self._choice = choice or PlanChoice()
        self._glibc_by_host = glibc_by_host
        self._is_locked = False
        self._received_image: tuple[str, str] | None = None
        self._generated_files: set[str] = set()
        self._project = hosts.project
        self._project_dir = hosts.project_dir
        self._is_remote = ssh is not None
        if ssh is None and local_agent is not None:
            self.agent = local_agent.result()
        else:
            self.agent = Agent(ssh, as_root=False)
            hosts.callback(self.agent.close)  # Close the agent together with those on the hosts.
        # On a remote machine, each user gets a separate build directory.
        user_directory = re.sub(r"[^\w@-]", "-", hosts.user_name) if ssh else ""
        self._build_dir = self.agent.call(OpenWorkplace(user_directory))
        self.artifacts_dir = f"{self._build_dir}/root/cache/artifacts"
        self.keys_dir = f"{self._build_dir}/root/cache/keys"
        self._source_dir = (
            f"{self._build_dir}/sources/{self._project.service}/{self._project_dir.name}"
            if ssh
            else str(self._project_dir)
        )
        self._depot_token = os.environ.get("STEAD_TOKEN", "")

    @show_still_running("the upload to the depot")
    def upload(self, paths: list[str]) -> None:
        self.agent.call(
            UploadPackages(self._build_dir, paths, self._project.depot_url, self._depot_token)
        )

    def build_application(self, *, force: bool = False) -> str:
        """Build the application and return its release.

        If nothing has changed, return the previous release unless `force` is true. Generate a plan
        if the project has none. Raise UsageError if a host's glibc is too old for the release.
        """
        if not self._is_locked:
            self.agent.call(
                Lock(
                    holder="another build of this project",
                    path=f"{self._build_dir}/{self._project.service}.lock",
                ),
                told=say,
            )
            self._is_locked = True
        self.prepare_plan()
        check_questions(self._project, self._project_dir, self._choice)
        image = _read_plan_outline(self._project_dir).image
        if (image.dockerfile or image.reference or image.archive) and self._local_image:
            self._received_image = self._local_image.send(
                read_image_values(self._project_dir) or {}
            )
        say(f"building on {self.agent.label}")
        with self._share_sources():
            release = self.build_package(".", anew=force)
        self.agent.call(TidyBuilds(home=self._build_dir, ident=release))
        if self._glibc_by_host:
            artifacts = self.agent.call(ListArtifacts(ident=release, folder=self.artifacts_dir))
            check_glibc(artifacts, self._glibc_by_host, self._project.format_command("up"))
        return release

    @cached_property
    def _local_image(self) -> LocalImage | None:
        if not (self._is_remote and self.agent.supports_images):
            return None
        from stead.project.steps.local_image import LocalImage  # This loads much of the builder.

        return LocalImage(self._project, self._project_dir, self.agent, self._build_dir)

    @contextmanager
    def _share_sources(self) -> Iterator[None]:
        """Send the sources to a remote builder, and fetch its changes to the plan afterwards."""
        if not self._is_remote:
            yield
            return
        directory = self._project_dir
        original_files = read_plan_files(directory)
        names = list_source_files(directory)
        if self._received_image:
            names = select_plan_files(directory, names)
        else:
            names += list_image_files(directory, self._choice.image)
        # A generated plan is needed even if Git ignores it.
        names += [name for name in original_files if name in self._generated_files]
        names = omit_build_secrets(directory, names)
        self.agent.call(
            Unpack(self._source_dir), source=stream_archive(directory, dict.fromkeys(names))
        )
        try:
            yield
        finally:
            self._fetch_plan(original_files)

    def prepare_plan(self) -> None:
        """Generate the plan or change its image, if either is needed."""
        choice = self._choice
        has_plan = any((self._project_dir / name).exists() for name in PLAN_PATHS)
        if has_plan and not choice.changes_plan:
            return
        is_written = None
        if not choice.native and self._local_image:
            is_written = self._local_image.write_plan(choice.image, has_plan=has_plan)
        if not is_written:
            is_native = choice.native or is_written is False
            request = InitPlan(self._build_dir, self._source_dir, choice.image, is_native)
            with self._share_sources():
                self.agent.call(request, told=show_indented)
        self._choice = PlanChoice(accepted=choice.accepted)  # A tag must not move from now on.
        if not has_plan:
            self._generated_files = set(read_plan_files(self._project_dir))
            say(
                "created habitat/, which defines how the application is built and started; "
                "commit this directory"
            )

    def build_package(self, plan: str, *, anew: bool = False) -> str:
        """Build `plan`, a directory or the name of a bundled plan, and return the release.

        If `anew` is true, build even if nothing has changed.
        """
        source = self._source_dir if plan == "." else self._build_dir
        received_image = self._received_image if plan == "." else None
        needs_values = plan == "." and not received_image
        request = BuildPackage(
            self._build_dir,
            source,
            plan,
            self._project.name,
            if_changed=not anew,
            token=self._depot_token,
            has_depot=bool(self._project.depot_url),
            image_values=read_image_values(self._project_dir) if needs_values else None,
            received_image=received_image,
        )
        return self.agent.call(request, told=show_indented)

    def check_packages(
        self, packages: list[IncludedPackage], *, should_rebuild: bool
    ) -> list[PackageUpdate]:
        """Return the included packages that are outdated or cannot be checked.

        `should_rebuild` also updates conda.lock, from which the next build takes its packages.
        """
        if not packages:
            return []
        lock = find_conda_lock(self._project_dir)
        text = read_text(lock, limit=LOCK_FILE_MAX) if lock else ""
        request = CheckPackages(
            self._build_dir,
            self._project.name,
            packages,
            should_rebuild,
            has_depot=bool(self._project.depot_url),
            conda_lock=text,
        )
        updates = self.agent.call(request, told=show_indented)
        for update in updates:
            if should_rebuild and lock and update.conda_lock:
                write_atomic(lock, update.conda_lock.encode(), mode=0o644)
                say(f"updated {lock.relative_to(self._project_dir)}: {update.reason}; commit it")
        return updates

    def _fetch_plan(self, original_files: Mapping[str, bytes]) -> None:
        """Download the plan files that the remote builder created or changed."""
        received = io.BytesIO()
        self.agent.call(Pack(folder=self._source_dir, names=GENERATED_PATHS), sink=received.write)
        received.seek(0)
        update_plan_files(received, self._project_dir, original_files, sender=self.agent.label)


def update_plan_files(
    archive: IO[bytes], project_dir: Path, original_files: Mapping[str, bytes], *, sender: str
) -> None:
    """Write the regular files of a remote builder's tar archive that differ from the originals."""
    changed = []
    for entry in read_tar_stream(archive, thing=sender):
        if entry.kind is not MemberKind.FILE:
            continue
        if entry.name.partition("/")[0] not in GENERATED_PATHS:
            raise FormatError(sender, f"sent {entry.name!r}, which is not part of the plan")
        # Skip unchanged files, because the user may have edited them locally during the build.
        if (data := b"".join(entry.content)) != original_files.get(entry.name):
            changed.append(replace(entry, content=[data]))
    if changed:
        with open_staging_dir(project_dir) as staging_dir:
            write_entries(changed, staging_dir, thing=sender)
            move_tree(staging_dir, project_dir, thing=sender, replace=True)


def show_indented(line: str) -> None:
    say(f"  {line}")


def read_plan_files(directory: Path) -> dict[str, bytes]:
    paths = (
        path
        for name in GENERATED_PATHS
        for path in (directory / name, *(directory / name).rglob("*"))
    )
    return {str(path.relative_to(directory)): path.read_bytes() for path in paths if path.is_file()}


def list_source_files(directory: Path) -> list[str]:
    # Check locally, because the remote builder receives no git metadata.
    require_complete_checkout(directory)
    git_files = commit.list_project_files(directory)
    names = (
        git_files
        if git_files is not None
        else [name for name, entry in walk(directory) if not entry.is_dir(follow_symlinks=False)]
    )
    return [
        name
        for name in names
        if not EXCLUDED_PATH.search(name) and os.path.lexists(directory / name)
    ]


def select_plan_files(directory: Path, names: list[str]) -> list[str]:
    """Return the sources that a builder needs to package an image that it has received."""
    selected = [name for name in names if name.startswith("habitat/")]
    has_links = any((directory / name).is_symlink() for name in selected)
    return selected if "habitat/plan.toml" in selected and not has_links else names


class _ImagePaths(msgspec.Struct, frozen=True):
    dockerfile: str = ""
    reference: str = ""
    archive: str = ""
    args_from_env: list[str] | dict[str, str] = []
    secrets: list[str] | dict[str, str] = []
    include: tuple[str, ...] = ()
    volumes: tuple[str, ...] = ()
    data_files: tuple[str, ...] = ()
    hosts: dict[str, str] = {}


class _ServicePaths(msgspec.Struct, frozen=True):
    run: str = ""
    setup: str = ""
    data: tuple[str, ...] = ()


class _PlanOutline(msgspec.Struct):
    """The parts of plan.toml that a deployment reads without loading the builder."""

    image: _ImagePaths = _ImagePaths()
    service: _ServicePaths = _ServicePaths()
    binds: dict[str, object] = {}
    binds_optional: dict[str, object] = {}
    connections: dict[str, str] | None = None


def _read_plan_outline(directory: Path) -> _PlanOutline:
    plan = next(filter(Path.exists, (directory / name for name in PLAN_PATHS)), None)
    if plan and plan.suffix == ".toml":
        with suppress(FormatError, msgspec.ValidationError):  # The build reports an invalid plan.
            table = loads(read_text(plan, limit=PLAN_MAX), thing=str(plan))
            return msgspec.convert(table, _PlanOutline)
    return _PlanOutline()


def _read_defaults(directory: Path) -> dict[str, object]:
    plan = next(filter(Path.exists, (directory / name for name in PLAN_PATHS)), None)
    if plan and (path := plan.with_name("default.toml")).exists():
        with suppress(FormatError):  # The build reports an invalid file.
            return loads(read_text(path, limit=TOML_MAX), thing=str(path))
    return {}


def preview_package(directory: Path) -> Package:
    """Return the binds and the data that plan.toml declares. The package may have more data."""
    plan = _read_plan_outline(directory)
    values = "\n".join((plan.connections or {}).values())
    sources = {target.partition(":")[0] for target in plan.image.hosts.values()}
    sources.update(re.findall(r"(?m)(?:^|\{)(\w+)\.\w+(?:\}|$)", values))
    implied = sorted(sources & BACKING_SERVICES.keys())
    return Package(
        binds=list(dict.fromkeys([*plan.binds, *plan.binds_optional, *implied])),
        connections=None if plan.connections is None else list(plan.connections),
        defaults=_read_defaults(directory),
        data=[*plan.service.data, *plan.image.volumes, *plan.image.data_files],
        data_paths=find_data_paths([plan.service.setup, plan.service.run]),
    )


def _list_value_sources(directory: Path) -> list[str]:
    image = _read_plan_outline(directory).image
    return [
        source
        for sources in (image.args_from_env, image.secrets)
        for source in (sources.values() if isinstance(sources, dict) else sources)
    ]


def read_image_values(directory: Path) -> dict[str, bytes] | None:
    """Return the image's build arguments and secrets, or None if the plan names none."""
    sources = _list_value_sources(directory)
    return read_values(sources, directory, os.environ) if sources else None


def omit_build_secrets(directory: Path, names: list[str]) -> list[str]:
    """Keep secret files out of the sources, which stay on a remote builder."""
    secrets = locate_files(_list_value_sources(directory), directory).values()
    real_directory = directory.resolve()
    return [name for name in names if real_directory / name not in secrets]


def list_image_files(directory: Path, image_option: str) -> Iterator[str]:
    """Yield the files that an image is built from, even if Git ignores them."""
    image = _read_plan_outline(directory).image
    names = [image_option] if (directory / image_option).is_file() else []
    names += [image.archive, *image.include]
    for top in (directory / name for name in names if name not in ("", ".git")):
        for path in filter(Path.is_file, (top, *top.rglob("*"))):
            if not (name := os.path.relpath(path, directory)).startswith("../"):
                yield name


def stream_archive(directory: Path, names: Iterable[str]) -> Iterator[bytes]:
    """Stream the named files of a directory as a tar archive, one file at a time."""
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w|") as archive:
        for name in names:
            # The filter is needed because a submodule is added as a whole directory.
            archive.add(directory / name, name, filter=_filter_member)
            yield buffer.getvalue()
            buffer.seek(0)
            buffer.truncate()
    yield buffer.getvalue()


def _filter_member(member: tarfile.TarInfo) -> tarfile.TarInfo | None:
    """Omit excluded paths, and the pipes and devices that the receiver would refuse."""
    return None if member.isdev() or EXCLUDED_PATH.search(member.name) else member
