"""Build one plan on a Dask worker.

A job carries the plan's files and a temporary signing key that only this run trusts. The package is
re-signed on the host where the command runs. Nothing else from the caller's environment is sent.

The build runs in a separate process (see local.py), which is terminated if the job is cancelled.
"""

from __future__ import annotations

import os
import shutil
import threading
from collections.abc import Callable, Collection, Mapping
from pathlib import Path
from stat import S_IMODE
from typing import Final

from msgspec import Struct

from builder.execution.options import Options
from builder.plan.source import FolderSource
from builder.source.folder import WHOLE_DIRECTORY, is_internal_link, select_files
from builder.workspace.core.task import Result, Step, Task
from builder.workspace.installed import lock_releases, remove_older
from builder.workspace.local import LocalWorkers
from hart.archive.members import MemberKind
from hart.archive.package_format import PackageFormat
from hart.archive.tree_writer import Entry, write_entries
from hart.evidence.bundle import beside
from hart.ident import Ident
from hart.keys.cache import KeyCache
from hart.keys.format import PublicSigningKey, SecretSigningKey
from hart.root import Root
from hart.target import Target
from steadlib.errors import LimitError
from steadlib.files import make_dirs, translate_os_errors
from steadlib.limits import GIB
from steadlib.linux.cpus import count_cpus
from steadlib.version import VERSION

# The maximum size of a plan directory sent to a worker. Several copies of the data are held in
# memory.
JOB_SIZE_MAX: Final = 1 * GIB
POLL_INTERVAL_S = 1.0
# Each thread reuses its build process for the next job, because starting one takes a quarter of a
# second.
THREAD_STATE = threading.local()

# Maps a path to its mode, its mtime in nanoseconds and its content or symlink target.
type Files = Mapping[str, tuple[int, int, bytes | str]]


class Job(Struct, frozen=True, kw_only=True):
    """Everything that a cluster worker needs to build a plan.

    `key` is a signing key that is valid for this run only. `trusted` holds the public keys for
    verifying dependencies. `release` is the timestamp that identifies this build. `releases` lists
    the packages built for the plan's direct and indirect dependencies, which the worker may need to
    install.
    """

    plan: Ident
    topic: str  # The Dask topic for progress events.
    files: Files
    root: Path
    origin: str
    release: str
    channel: str
    target: Target
    depot_url: str | None
    proxy: str | None
    allow_private: bool
    sandbox: bool
    pass_env: tuple[str, ...]  # Variable names only. The values come from the worker's environment.
    dependencies: tuple[Ident, ...]
    releases: tuple[Ident, ...]
    key: SecretSigningKey
    trusted: tuple[PublicSigningKey, ...]


class Answer(Struct, frozen=True, kw_only=True):
    """A worker's response to a job.

    On success it contains the package in Stead's format and its attestations. On failure it
    contains the log of the failed step.
    """

    result: Result
    package: bytes = b""
    evidence: bytes = b""  # The attestations.
    log: bytes = b""


def get_stead_version() -> str:
    return VERSION


def read_files(
    context: Path,
    excluded_dirs: Collection[Path],
    sources: Collection[FolderSource] = (),
    application: Path | None = None,
) -> Files:
    """Read the files to send to a worker.

    These are the files that `[[source]] folder = "."` would select from the plan's directory, plus
    any that the plan's sources include.
    """
    files: dict[str, tuple[int, int, bytes | str]] = {}
    size = 0
    selected = set(select_files(WHOLE_DIRECTORY, context, without=excluded_dirs).files)
    for source in sources:
        selected |= {
            path
            for path in select_files(source, application or context, without=excluded_dirs).files
            if path.is_relative_to(context)
        }
    for path in sorted(selected):
        with translate_os_errors(path):
            is_link = is_internal_link(path, context)
            status = path.lstat() if is_link else path.stat()
            content = str(path.readlink()) if is_link else path.read_bytes()
        size += len(content)
        if size > JOB_SIZE_MAX:
            raise LimitError(
                str(context),
                f"exceeds the limit of {JOB_SIZE_MAX} bytes for cluster builds",
                next="build without --on, or add files that the build does not need to .gitignore",
            )
        files[str(path.relative_to(context))] = (
            S_IMODE(status.st_mode),
            status.st_mtime_ns,
            content,
        )
    return files


def write_files(files: Files, context: Path) -> None:
    entries = (
        Entry(name=name, kind=MemberKind.SYMLINK, link=content)
        if isinstance(content, str)
        else Entry(name=name, kind=MemberKind.FILE, mode=mode, mtime_ns=mtime_ns, content=[content])
        for name, (mode, mtime_ns, content) in files.items()
    )
    write_entries(entries, context, thing=f"plan {context.name}")


def run_on_worker(job: Job) -> Answer:
    """Run a build job. Dask calls this function in a worker thread."""
    from distributed import get_worker

    worker = get_worker()
    task = worker.get_current_task()

    def is_active() -> bool:
        """Return False once the client has exited. Dask cannot stop a running task itself."""
        state = worker.state.tasks.get(task)
        return state is not None and state.state in ("executing", "long-running")

    cpu_count = max(1, count_cpus() // worker.state.nthreads)
    return build_job(
        job,
        cpu_count,
        lambda step: worker.log_event(job.topic, [str(step.plan), step.name]),
        is_active,
    )


def build_job(
    job: Job, cpu_count: int, on_step: Callable[[Step], None], is_active: Callable[[], bool]
) -> Answer:
    """Run a job in a directory whose path depends only on the plan.

    The path must be stable because compilers embed it in their output.
    """
    job_dir = job.root / "cache" / "cluster" / str(job.plan).replace("/", "-")
    shutil.rmtree(job_dir, ignore_errors=True)
    local_workers: LocalWorkers = THREAD_STATE.__dict__.setdefault("workers", LocalWorkers(1))
    try:
        context = job_dir / job.plan.name
        make_dirs(context)
        write_files(job.files, context)
        with lock_releases(Root(job.root)) as fd:
            local_workers.start(
                Task(
                    plan=job.plan,
                    context=context,
                    options=create_options(job, cpu_count, job_dir),
                    releases=job.releases,
                )
            )
            response = build_response(wait_for_result(local_workers, job.plan, on_step, is_active))
            remove_older(Root(job.root), fd, job.releases)
            return response
    except BaseException:
        local_workers.close()
        raise
    finally:
        shutil.rmtree(job_dir, ignore_errors=True)


def wait_for_result(
    local_workers: LocalWorkers,
    plan: Ident,
    on_step: Callable[[Step], None],
    is_active: Callable[[], bool],
) -> Result:
    while is_active():
        for message in local_workers.receive_messages(POLL_INTERVAL_S):
            if isinstance(message, Result):
                return message
            on_step(message)
    raise InterruptedError(f"build of {plan} was cancelled")


def create_options(job: Job, cpu_count: int, job_dir: Path) -> Options:
    keys = KeyCache(job_dir / "keys")
    keys.store_pair(job.key)
    for key in job.trusted:
        keys.store(key)
    return Options(
        root=Root(job.root),
        keys=keys,
        results=job_dir / "results",
        environ=dict(os.environ),
        now_s=0.0,  # The time is not needed because the job specifies the release.
        jobs=cpu_count,
        channel=job.channel,
        target=job.target,
        origin=job.origin,
        release=job.release,
        depot_url=job.depot_url,
        token=os.environ.get("STEAD_TOKEN"),
        proxy=job.proxy,
        allow_private=job.allow_private,
        sandbox=job.sandbox,
        chosen=True,
        pass_env=job.pass_env,
        image_values={},  # A job must not read the worker's own files.
        built=job.dependencies,
        compression=1,  # Use fast compression because the package is repacked when it is re-signed.
        formats=(PackageFormat.STEAD,),
    )


def build_response(result: Result) -> Answer:
    """Build the response from a result and its files.

    The files are removed from the worker's artifact cache because nothing else trusts their key.
    """
    if result.summary is not None:
        artifact = Path(result.summary.artifact)
        package = artifact.read_bytes()
        evidence = beside(artifact).read_bytes()  # The attestations are stored beside the artifact.
        artifact.unlink()
        beside(artifact).unlink()
        return Answer(result=result, package=package, evidence=evidence)
    log_path = result.failure.log if result.failure is not None else None
    log = b""
    if log_path is not None and Path(log_path).is_file():
        log = Path(log_path).read_bytes()
    return Answer(result=result, log=log)
