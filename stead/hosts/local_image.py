"""Plan and obtain an image on the user's machine, and send it to a remote builder for packaging.

The user's engine, registry credentials and build secrets are here. This module runs on macOS too.
"""

from __future__ import annotations

import math
import os
import sys
import tempfile
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Final, NamedTuple

import msgspec

from builder.conda.lock import get_lock_path
from builder.execution.process import Log, interruptible
from builder.execution.reporter import Reporter
from builder.image import arguments, transfer
from builder.image.engine import ENGINES, PROBE_TIMEOUT_S, find_engine, is_disabled
from builder.image.layer_cache import CACHE_DIR, LayerCache, lock_layer_cache
from builder.image.layout import open_image
from builder.image.obtain import (
    ImageJob,
    choose_staging_dir,
    list_own_paths,
    list_secret_files,
    obtain_image,
)
from builder.inputs.core.description import hash_value
from builder.inputs.files import read_git_state, read_state, stat_directories
from builder.plan.folder import locate, read_text
from builder.plan.plan_toml import read_plan
from builder.source import folder
from builder.source.scheme import FetchContext
from hart.root import Root
from hart.target import Target
from stead.hosts.build_source import BuildSource
from stead.hosts.connection import Agent
from stead.hosts.local_state import get_state_dir
from stead.hosts.operations import HasImage, OfferImage, ProbeBuilder, WriteImage
from stead.hosts.preflight import OUTPUT_PREFIX, parse_facts
from stead.hosts.ssh import Ssh
from steadlib.cli.console import say
from steadlib.cli.live_line import show_still_running
from steadlib.errors import BuildError, NotFoundError, SteadError, UnavailableError
from steadlib.files import make_dirs, translate_os_errors
from supervisor.base import clock

# Prints the first of its arguments that is a working image builder. It runs without Stead.
ENGINE_SCRIPT: Final = f"""
for name; do
    timeout {PROBE_TIMEOUT_S:.0f} "$name" info >/dev/null 2>&1 || continue
    echo "{OUTPUT_PREFIX}engine $name"
    break
done
"""


def can_run_programs(target: Target) -> bool:
    """Return whether RUN steps for a target should work. The engines of macOS bring an emulator."""
    architecture = target.partition("-")[0]
    is_native = os.uname().machine == architecture
    emulators = Path("/proc/sys/fs/binfmt_misc").glob(f"*{architecture}*")
    return sys.platform != "linux" or is_native or any(emulators)


class InputHashes(NamedTuple):
    """The hashes of an image's inputs. `stamps` also changes with an edit that is undone."""

    content: str
    stamps: str


def hash_inputs(job: ImageJob) -> InputHashes:
    """Hash what determines the image. As in an engine's cache, secrets do not count."""
    image, application = job.image, job.place.application
    inputs: list[object] = [job.platform, image.source, image.context, image.target]
    inputs += [sorted(arguments.resolve_arguments(image, job.values).items()), list(image.secrets)]
    if ".git" in image.include:
        inputs.append(read_git_state(application))
    archive = application / image.archive
    paths = [archive, *sorted(folder.iter_all_files(archive))] if image.archive else []
    stamps: list[object] = []
    staging_parent = choose_staging_dir(job).parent  # The build itself changes this directory.
    for source in job.plan.folders:
        files = folder.select_files(source, application, without=list_own_paths(job)).files
        paths += files
        for name, status in stat_directories(files, application).items():
            inputs.append([name, status.st_mode])
            if application / name != staging_parent:
                stamps.append(status.st_ctime_ns)
    secrets = list_secret_files(job)
    for path in paths:
        if not (secrets and folder.follow_link(path) in secrets):
            with translate_os_errors(path):
                state = read_state(path, None, by_content=True)
            inputs.append(
                [str(path.relative_to(application)), state and (state.mode, state.digest)]
            )
            stamps.append(state and state.stamp)
    return InputHashes(hash_value(inputs), hash_value(stamps))


def check_engine(ssh: Ssh, project_dir: Path, target: Target, *, is_chosen: bool) -> None:
    """Raise NotFoundError if neither this machine nor a new build host can build the Dockerfile.

    Unless the plan or --image has chosen a Dockerfile, check whether a new plan would use one.
    """
    from builder.detect.image.generate import generate_image_plan  # This is slow to import.

    try:
        if not is_chosen:
            generate_image_plan(project_dir, _create_context(project_dir, target, lambda _: None))
        else:
            find_engine(os.environ)
    except NotFoundError as error:
        if not error.data.get("no_engine"):
            raise
        if "engine" not in parse_facts(ssh.run(ENGINE_SCRIPT, *ENGINES, as_root=False)):
            raise


def _create_context(directory: Path, target: Target, report: Callable[[str], None]) -> FetchContext:
    cache = Root(get_state_dir() / "root").sources
    return FetchContext(
        plan_dir=directory, cache=cache, environ=dict(os.environ), target=target, report=report
    )


class LocalImage:
    """The part of a remote build that runs on the user's machine."""

    def __init__(self, source: BuildSource, agent: Agent, build_dir: str) -> None:
        self._source = source
        self._agent, self._build_dir = agent, build_dir
        facts = agent.call(ProbeBuilder())
        self._target = Target.parse(facts.target)
        self._builder_has_engine = bool(facts.engine)
        self._cache_name = f"{source.name}.received"
        self._root = Root(get_state_dir() / "root")
        self._context = _create_context(
            source.directory, self._target, lambda line: say(f"  {line}")
        )

    def write_plan(self, image_option: str, *, has_plan: bool) -> bool | None:
        """Generate an image plan, or change its image.

        Return False if the application needs a native plan, and None if the builder must decide.
        """
        from builder.cli import plan  # Application detection is slow to import.
        from builder.detect.image.generate import generate_image_plan, resolve_image_option

        directory, context = self._source.directory, self._context
        if self._builder_has_engine and (
            self._source.has_chosen_builder or is_disabled(os.environ)
        ):
            return None
        try:
            if has_plan:
                plan.apply_to_existing_plan(locate(directory, self._target), image_option, context)
                return True
            image = resolve_image_option(image_option, directory, context) if image_option else None
            generated = generate_image_plan(directory, context, image=image)
        except (NotFoundError, UnavailableError) as error:
            self._defer_to_builder(error)
            return None
        if generated:
            plan_dir = Path(os.path.relpath(directory / "habitat"))
            written, _ = plan.write_missing(plan_dir, plan.list_new_files(generated))
            for line in (*map(str, generated.findings), *(f"wrote {path}" for path in written)):
                context.report(line)
        return generated is not None

    def send(self, values: dict[str, bytes]) -> tuple[str, str] | None:
        """Give the builder the plan's image, and return its cache there and the hash of its inputs.

        Return None if the builder must obtain the image itself.
        """
        place = locate(self._source.directory, self._target)
        plan = None if place.is_shell else read_plan(read_text(place.file), thing=str(place.file))
        if plan is None or plan.image is None:
            return None
        lacks_emulator = plan.image.dockerfile and not can_run_programs(self._target)
        if self._builder_has_engine and (self._source.has_chosen_builder or lacks_emulator):
            return None
        arguments.require_values(plan.image, values)
        owner = f"{self._source.origin}.{plan.name}.{self._target}"
        logs, reporter = self._root.path / "cache/image-logs" / owner, Reporter()
        make_dirs(logs, mode=0o700)
        job = ImageJob(
            plan=plan,
            image=plan.image,
            place=place,
            owner=owner,
            root=self._root,
            context=self._context,
            values=values,
            output_dirs=(self._root.path,),
            reporter=reporter,
            step=lambda name: reporter.log_step(name, Log(logs / f"{name}.log")),
        )
        inputs = hash_inputs(job)
        if self._agent.call(HasImage(self._build_dir, self._cache_name, inputs.content)):
            return self._cache_name, inputs.content
        with lock_layer_cache(self._root.path / CACHE_DIR, owner, clock.wall()) as cache:
            try:
                image = self._obtain(job, cache, inputs)
            except (NotFoundError, UnavailableError) as error:
                self._defer_to_builder(error)
                return None
            except BuildError as error:
                if lacks_emulator:
                    error.next += (
                        f"; RUN steps for {job.platform} need an emulator: install "
                        "qemu-user-static, or pass --builder with a host that has Docker"
                    )
                raise
            self._upload(image, cache)
        return self._cache_name, image.inputs

    def send_runtime(self) -> None:
        """Give the builder the container runtime of the image that it has received."""
        from stead.hosts.image_runtime import send_runtime  # This loads the download clients.

        place = locate(self._source.directory, self._target)
        plan = read_plan(read_text(place.file), thing=str(place.file))
        # Only the builder knows which other dependencies conda-forge must replace.
        if plan.deps or plan.build_deps:
            return
        try:
            send_runtime(plan, get_lock_path(place), self._context, self._agent, self._build_dir)
        except SteadError as error:  # The builder may have a route or a mirror of its own.
            self._report_deferral(error)

    def _defer_to_builder(self, error: SteadError) -> None:
        """Raise an error again, unless the builder may have the missing engine or credentials."""
        if not (
            error.data.get("reference")
            or (error.data.get("no_engine") and self._builder_has_engine)
        ):
            raise error
        self._report_deferral(error)

    def _report_deferral(self, error: SteadError) -> None:
        say(f"on this machine, {error.describe()}; trying {self._agent.label} instead")

    def _obtain(
        self, job: ImageJob, cache: LayerCache, inputs: InputHashes
    ) -> transfer.ReceivedImage:
        subject = f"image {job.image.source}"
        say(f"preparing the {subject} for {job.platform} on this machine")
        with interruptible(), ExitStack() as stack:
            work_dir = Path(stack.enter_context(tempfile.TemporaryDirectory(dir=self._root.path)))
            path = stack.enter_context(obtain_image(job, cache, work_dir))
            with job.step("verify"), open_image(path, job.platform, work_dir, subject) as stored:
                stored.merge_layers(cache, stack)
        # After an edit, no later build may reuse this image.
        key = inputs.content if hash_inputs(job) == inputs else stored.digest
        return transfer.ReceivedImage(key, stored.digest, stored.config)

    @show_still_running("the transfer of the image")
    def _upload(self, image: transfer.ReceivedImage, cache: LayerCache) -> None:
        fields = self._build_dir, self._cache_name, msgspec.json.encode(image)
        hashes, size = bytearray(), 0
        missing = self._agent.call(OfferImage(*fields), sink=hashes.extend)
        layers = [diff_id for diff_id in missing if diff_id in image.diff_ids]
        known = transfer.split_hashes(bytes(hashes))

        def encode() -> Iterator[bytes]:
            nonlocal size
            for diff_id in layers:
                for batch in transfer.encode_layer(cache, diff_id, known):
                    size += len(batch)
                    yield batch

        self._agent.call(WriteImage(*fields, layers), source=encode())
        count = f"{len(layers)} of {len(set(image.diff_ids))}"
        self._agent.say(f"received {count} layers, {math.ceil(size / 1000):,} kB")
