"""Build packages, either on this machine or on a Linux host over SSH.

The build is run by an agent, a `stead agent` process on the build machine. A remote builder
usually gets an image from the user's machine (see local_image.py).
"""

from __future__ import annotations

import io
import os
import platform
import re
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import cached_property
from typing import TYPE_CHECKING

import msgspec

from stead.hosts.build_source import BuildSource, PlanChoice
from stead.hosts.connection import Agent
from stead.hosts.operations import (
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
    WriteFile,
)
from stead.hosts.plan_files import (
    GENERATED_PATHS,
    PLAN_PATHS,
    find_conda_lock,
    list_image_files,
    list_source_files,
    omit_build_secrets,
    read_image_values,
    read_plan_files,
    read_plan_outline,
    select_plan_files,
    stream_archive,
    update_plan_files,
)
from stead.hosts.preflight import check_glibc
from stead.hosts.protocol import CHUNK_SIZE, Operation
from stead.hosts.replies import IncludedPackage, PackageUpdate
from steadlib.cli.console import say, say_wrapped
from steadlib.cli.live_line import show_still_running
from steadlib.errors import ErrorCode, SteadError
from steadlib.files import read_text, write_atomic
from steadlib.limits import LOCK_FILE_MAX
lazy from stead.hosts.workspace_member import refuse_workspace_member

if TYPE_CHECKING:
    from stead.hosts.local_image import LocalImage


def can_build_locally(architecture: str) -> bool:
    return (sys.platform, platform.machine()) == ("linux", architecture)


class Builder:
    """One directory on the machine that builds its packages.

    The user's private signing key is stored on that machine and never leaves it.
    """

    def __init__(self, agent: Agent, source: BuildSource, choice: PlanChoice | None = None) -> None:
        self.agent = agent
        self._source = source
        self._choice = choice or PlanChoice()
        is_waived = os.environ.get("STEAD_NO_SANDBOX", "") not in ("", "0")
        self._needs_sandbox = source.sandbox and self._choice.sandbox and not is_waived
        self._received_image: tuple[str, str] | None = None
        self._generated_files: set[str] = set()
        # On a remote machine, each user gets a separate build directory.
        user_directory = re.sub(r"[^\w@-]", "-", source.user_name) if agent.is_remote else ""
        self._build_dir = agent.call(OpenWorkplace(user_directory))
        self.artifacts_dir = f"{self._build_dir}/root/cache/artifacts"
        self.keys_dir = f"{self._build_dir}/root/cache/keys"
        self._source_dir = (
            f"{self._build_dir}/sources/{source.name}/{source.directory.name}"
            if agent.is_remote
            else str(source.directory)
        )
        self._depot_token = os.environ.get("STEAD_TOKEN", "")

    @show_still_running("the upload to the depot")
    def upload(self, paths: list[str]) -> None:
        self.agent.call(
            UploadPackages(self._build_dir, paths, self._source.depot_url, self._depot_token)
        )

    def build_application(self, *, force: bool = False) -> str:
        """Build the application and return its release.

        If nothing has changed, return the previous release unless `force` is true. Generate a plan
        if the project has none. Raise UsageError if a host's glibc is too old for the release.
        """
        lock_path = f"{self._build_dir}/{self._source.name}.lock"
        if lock_path not in self.agent.locked_paths:
            self.agent.call(Lock("another build of this application", lock_path), told=say)
            self.agent.locked_paths.add(lock_path)
        self.prepare_plan()
        self._source.check_plan()
        image = read_plan_outline(self._source.directory).image
        if (image.dockerfile or image.reference or image.archive) and self._local_image:
            self._received_image = self._local_image.send(
                read_image_values(self._source.directory) or {}
            )
            if self._received_image:
                self._local_image.send_runtime()
                if self._generated_files:  # The generated plan now has a lock file.
                    self._generated_files = set(read_plan_files(self._source.directory))
        self._announce_build()
        with self._share_sources():
            release = self.build_package(".", anew=force)
        self._finish_build(release)
        return release

    def build_included_plan(self, name: str, *, force: bool = False) -> str:
        """Build an included plan in the version that the builder finds, and return its release."""
        self._announce_build()
        release = self.build_package(name, anew=force)
        self._finish_build(release)
        return release

    def _announce_build(self) -> None:
        if self.agent.is_remote or not self._source.is_brief:
            say(f"building on {self.agent.shown_name}")

    def _finish_build(self, release: str) -> None:
        self.agent.call(TidyBuilds(home=self._build_dir, ident=release))
        if self._source.glibc_by_host:
            artifacts = self.agent.call(ListArtifacts(ident=release, folder=self.artifacts_dir))
            check_glibc(artifacts, self._source.glibc_by_host, self._source.glibc_advice)

    @cached_property
    def _local_image(self) -> LocalImage | None:
        if not self.agent.is_remote:
            return None
        from stead.hosts.local_image import LocalImage  # This loads much of the builder.

        return LocalImage(self._source, self.agent, self._build_dir)

    @contextmanager
    def _share_sources(self) -> Iterator[None]:
        """Send the sources to a remote builder, and fetch its changes to the plan afterwards."""
        if not self.agent.is_remote:
            yield
            return
        directory = self._source.directory
        original_files = read_plan_files(directory)
        names = list_source_files(directory)
        if self._received_image:
            names = select_plan_files(directory, names)
        else:
            names += list_image_files(directory, self._choice.image)
            names += self._source.ignored_sources
        # A generated plan is needed even if Git ignores it.
        names += [name for name in original_files if name in self._generated_files]
        names = omit_build_secrets(directory, names)
        replaced_files = self._send_sources(names)
        try:
            yield
        finally:
            self._fetch_plan(original_files | replaced_files)

    def _send_sources(self, names: Sequence[str]) -> dict[str, bytes]:
        """Send files and describe their checkout. Return what was sent of the `.env` files."""
        from builder.source.sent_checkout import CHECKOUT_SUFFIX
        from stead.hosts.sent_sources import prepare_sources  # This loads a part of the builder.

        directory = self._source.directory
        checkout, contents = prepare_sources(
            directory, names, is_plan_only=bool(self._received_image)
        )
        archive = stream_archive(directory, dict.fromkeys(names), contents)
        self.agent.call(Unpack(self._source_dir), source=archive)
        description = WriteFile(f"{self._source_dir}{CHECKOUT_SUFFIX}")
        self.agent.call(description, source=split_chunks(msgspec.json.encode(checkout)))
        return contents

    def prepare_plan(self) -> None:
        """Generate the plan or change its image, if either is needed."""
        choice = self._choice
        has_plan = any((self._source.directory / name).exists() for name in PLAN_PATHS)
        if has_plan and not choice.changes_plan:
            return
        if not has_plan:
            refuse_workspace_member(self._source.directory)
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
            refuse_workspace_member(self._source.directory)  # Its new plan may be at the root.
            self._generated_files = set(read_plan_files(self._source.directory))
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
            self._source.origin,
            if_changed=not anew,
            token=self._depot_token,
            has_depot=bool(self._source.depot_url),
            image_values=read_image_values(self._source.directory) if needs_values else None,
            received_image=received_image,
            sandbox=self._needs_sandbox,
            is_brief=self._source.is_brief,
            refused_faults=self._source.refused_faults,
            provided_keys=self._source.provided_keys,
            service_group=self._source.service_group,
            held_packages=self._source.held_packages,
        )
        return self._call_build(request)

    def _call_build[Reply](self, request: Operation[Reply]) -> Reply:
        """Run a build. A remote builder that cannot download bubblewrap gets it from here."""
        try:
            return self.agent.call(request, told=show_indented)
        except SteadError as error:
            target = error.error_code == ErrorCode.NO_SANDBOX and error.data.get("missing_for")
            if not (target and self.agent.is_remote):
                raise
            from stead.hosts.sandbox_program import send_bubblewrap  # This loads the HTTP client.

            if not send_bubblewrap(self.agent, self._build_dir, str(target)):
                raise
        return self.agent.call(request, told=show_indented)

    def check_packages(
        self, packages: list[IncludedPackage], *, should_rebuild: bool
    ) -> list[PackageUpdate]:
        """Return the included packages that are outdated or cannot be checked.

        `should_rebuild` also updates conda.lock, from which the next build takes its packages.
        """
        if not packages:
            return []
        lock = find_conda_lock(self._source.directory)
        text = read_text(lock, limit=LOCK_FILE_MAX) if lock else ""
        request = CheckPackages(
            self._build_dir,
            self._source.origin,
            packages,
            should_rebuild,
            has_depot=bool(self._source.depot_url),
            conda_lock=text,
            sandbox=self._needs_sandbox,
        )
        updates = self._call_build(request)
        for update in updates:
            if should_rebuild and lock and update.conda_lock:
                write_atomic(lock, update.conda_lock.encode(), mode=0o644)
                say(
                    f"updated {lock.relative_to(self._source.directory)}: {update.reason}; "
                    "commit it"
                )
        return updates

    def _fetch_plan(self, original_files: Mapping[str, bytes]) -> None:
        """Download the plan files that the remote builder created or changed."""
        received = io.BytesIO()
        self.agent.call(Pack(folder=self._source_dir, names=GENERATED_PATHS), sink=received.write)
        received.seek(0)
        update_plan_files(received, self._source.directory, original_files, sender=self.agent.label)


def split_chunks(data: bytes) -> Iterator[bytes]:
    return (data[start : start + CHUNK_SIZE] for start in range(0, len(data), CHUNK_SIZE))


def show_indented(line: str) -> None:
    say_wrapped(f"  {line}")
