"""Run builds on a Dask cluster.

The local host decides which plans are unchanged, as it does for a local build, and signs the
packages that the workers return.

If a depot is configured, packages that other plans depend on are uploaded to it so that workers can
install them. Without a depot, the workers must share the local host's root, the directory in which
packages are installed.
"""

from __future__ import annotations

import asyncio
import threading
import time
from asyncio import CancelledError
from contextlib import nullcontext, suppress
from dataclasses import replace
from pathlib import Path
from queue import Empty, SimpleQueue
from typing import Any

from msgspec import structs

from builder.build import Built, choose_release, load, resolve_deps
from builder.execution.deps import ResolvedDependencies
from builder.execution.options import Options, apply_plan_format
from builder.execution.reporter import Reporter
from builder.inputs.describe import PROXY_VARIABLES, BuildInputs
from builder.plan.folder import locate
from builder.plan.model import Plan
from builder.plan.source import FolderSource
from builder.steps import buildcache
from builder.steps.assemble import BuiltArtifact, copy_to_results
from builder.workspace.cluster_address import require_worker_tls, scheduler_address
from builder.workspace.core.task import Message, Result, Step, Task
from builder.workspace.installed import record_releases
from builder.workspace.remote import Answer, Job, get_stead_version, read_files, run_on_worker
from builder.workspace.signing import resign_package
from builder.workspace.worker import to_failure
from depot.client.api import Depot
from depot.client.upload import Publisher
from hart.ident import Ident
from hart.keys.cache import (
    KeyCache,
    KeyKind,
    PublicSigningKey,
    SecretSigningKey,
    generate_signing_pair,
)
from steadlib.about import advise_extra
from steadlib.errors import (
    BuildError,
    ConflictError,
    NotFoundError,
    SteadError,
    UnavailableError,
    UsageError,
)
from steadlib.files import make_dirs, translate_os_errors
from steadlib.version import VERSION

# A key's revision is its creation timestamp. This one is used for the temporary keys that only one
# run trusts, and it is older than that of any real signing key.
TEMPORARY_KEY_REVISION = "19700101000000"
CONNECT_TIMEOUT_S = 10


def connect(
    raw_address: str, ca: str | None = None, cert: str | None = None, key: str | None = None
) -> Any:
    """Connect to a cluster, check that its workers run this Stead version and return the client.

    TLS files that are not passed are taken from Dask's configuration. Raise UsageError if the
    cluster is insecure, or UnavailableError if it is unreachable.
    """
    try:
        import dask
        from distributed import Client
        from distributed.security import Security
    except ImportError as error:
        raise NotFoundError(
            "Dask distributed", "is not installed", next=advise_extra("dask")
        ) from error
    tls_files = {"tls_ca_file": ca, "tls_client_cert": cert, "tls_client_key": key}
    security = Security(**{name: value for name, value in tls_files.items() if value is not None})
    address = scheduler_address(
        raw_address, has_certificate=bool(security.tls_ca_file and security.tls_client_cert)
    )
    # Jobs are expected to be large because they include the plan's directory.
    dask.config.set({"distributed.admin.large-graph-warning-threshold": "1TB"})
    try:
        client = Client(address, security=security, timeout=CONNECT_TIMEOUT_S, set_as_default=False)
        workers = client.scheduler_info()["workers"]
        require_worker_tls(workers)
        versions = client.run(get_stead_version)
    except ModuleNotFoundError as error:
        raise UsageError(
            f"cluster {address}",
            f"has workers without Stead: {error}",
            next=f"on the workers, {advise_extra('dask')} (version {VERSION})",
        ) from error
    except (OSError, ValueError) as error:
        raise UnavailableError(
            f"cluster {address}",
            f"is not responding: {error}",
            next="check the address and the certificates",
        ) from error
    if mismatched := {
        worker: worker_version
        for worker, worker_version in versions.items()
        if worker_version != VERSION
    }:
        raise UsageError(
            f"cluster {address}",
            f"has workers with a different version of Stead: {mismatched}",
            next=f"install Stead {VERSION} on these workers",
        )
    return client


class CollectingReporter(Reporter):
    """A reporter that appends its notes to the output of one build."""

    def __init__(self, output: list[str]) -> None:
        super().__init__()
        self.output = output

    def note(self, text: str) -> None:
        self.output.append(text)


class ClusterWorkers:
    """A worker pool backed by a Dask cluster, with one local thread per running build."""

    def __init__(self, client: Any) -> None:
        self.client = client
        self.running_count = 0
        self.queue: SimpleQueue[Message] = SimpleQueue()
        self.topic = f"stead-{client.id}"
        client.subscribe_topic(self.topic, self._on_step_event)

    def _on_step_event(self, event: Any) -> None:
        """Queue a progress event from a worker. Dask delivers it as (timestamp, payload)."""
        payload = event[1]
        plan, step_name = payload[0], payload[1]
        self.queue.put(Step(plan=Ident.parse(plan), name=step_name))

    def count_free_slots(self) -> int:
        """Return how many more builds can start now."""
        try:
            # Query every time because workers can join and leave.
            threads: dict[str, int] = self.client.nthreads()
        except OSError as error:
            hint = (
                "rerun the command when the scheduler is back; the build resumes with the "
                "unfinished plans"
            )
            raise UnavailableError(
                "cluster scheduler", f"stopped responding: {error}", next=hint
            ) from error
        return max(1, sum(threads.values())) - self.running_count

    def start(self, task: Task) -> None:
        self.running_count += 1
        threading.Thread(target=lambda: self.queue.put(self.run(task)), daemon=True).start()

    def receive_messages(self, timeout_s: float) -> list[Message]:
        received: list[Message] = []
        with suppress(Empty):
            received.append(self.queue.get(timeout=timeout_s))
            while True:
                received.append(self.queue.get_nowait())
        self.running_count -= sum(isinstance(message, Result) for message in received)
        return received

    def close(self) -> None:
        """Disconnect from the cluster, which makes the workers cancel any running builds."""
        self.client.close()

    def run(self, task: Task) -> Result:
        """Build one plan unless it is unchanged. This runs in a background thread."""
        started_s = time.monotonic()
        result = Result(plan=task.plan)
        output: list[str] = []
        try:
            result = self.build(task, output)
        except SteadError as error:
            result = structs.replace(result, failure=to_failure(error))
        except (Exception, CancelledError) as error:  # noqa: BLE001  other plans must still build
            cluster_error = UnavailableError(
                f"build of {task.plan.family} on the cluster",
                str(error) or repr(error),
                next="check the Dask worker's log",
            )
            result = structs.replace(result, failure=to_failure(cluster_error))
        return structs.replace(
            result,
            output="".join(f"{line}\n" for line in output) + result.output,
            took_s=time.monotonic() - started_s,
        )

    def build(self, task: Task, output: list[str]) -> Result:
        """Reuse a cached build of the plan, or else build it on a worker and re-sign the package.

        Messages from resolving the dependencies are appended to `output`.
        """
        options = replace(task.options, now_s=time.time())  # noqa: TID251  the release is wall time
        record_releases(options.root, task.releases)
        target = options.target
        origin = task.plan.origin
        release = choose_release(options)
        location = locate(task.context, target)
        original_plan, _, _ = load(
            location, origin=origin, release=release, target=target, options=options
        )
        plan = replace(original_plan, origin=origin)
        if plan.image and (plan.image.args_from_env or plan.image.secrets):
            raise UsageError(
                str(location.file),
                "has args_from_env or secrets, which are not sent to a build cluster",
                next=f"stead pkg build {task.context}",
            )
        key = options.keys.latest_secret(origin)
        # Included plans and conda-forge packages are built on this host.
        resolved = resolve_deps(plan, options, target, CollectingReporter(output), place=location)
        if options.depot_url is not None:
            publish_provided(plan, resolved, options)
        options = apply_plan_format(options, plan.build.format)
        inputs = BuildInputs(location, plan, resolved, options, purpose="cluster")
        for name in (*plan.build.pass_env, *options.pass_env):
            if name.upper() not in PROXY_VARIABLES:
                inputs.mark_unknown(f"the value of {name} comes from the worker")
        cache_key = inputs.description.key
        if cache_key is not None and (cache_entry := buildcache.find(options.root, cache_key)):
            ident, path, relocatable = cache_entry
            return build_success_result(
                task,
                ident,
                copy_to_results(path, ident, target, options, relocatable=relocatable),
                reused=True,
            )
        temporary_key = generate_signing_pair(origin, TEMPORARY_KEY_REVISION)
        sources = plan.folders
        if plan.image and plan.image.archive:  # Git usually ignores the archive.
            sources = (FolderSource(path=".", include=(plan.image.archive,)),)
        job = Job(
            plan=task.plan,
            topic=self.topic,
            files=read_files(task.context, options.output_dirs, sources, location.application),
            root=options.root.path,
            origin=origin,
            release=release,
            channel=options.channel,
            target=target,
            depot_url=options.depot_url,
            proxy=options.proxy,
            allow_private=options.allow_private,
            sandbox=options.sandbox,
            pass_env=options.pass_env,
            dependencies=tuple(package.ident for package in resolved.direct),
            releases=task.releases,
            key=temporary_key,
            trusted=list_trusted_keys(options.keys),
        )
        return self._run_job(job, task, options, origin_key=key, inputs=inputs)

    def _run_job(
        self,
        job: Job,
        task: Task,
        options: Options,
        *,
        origin_key: SecretSigningKey,
        inputs: BuildInputs,
    ) -> Result:
        """Run a job on a worker, then re-sign, cache and publish the package that it returns."""
        response: Answer = self.client.submit(run_on_worker, job, pure=False).result()
        result = response.result
        if result.ident is None or result.summary is None:
            return save_failure_log(response, options)
        if (result.ident.family, result.ident.release) != (task.plan.family, job.release):
            raise BuildError(
                f"build of {task.plan.family}",
                f"the cluster returned an unexpected package: {result.ident}",
            )
        artifact = resign_package(
            package=response.package,
            attestations=response.evidence,
            ident=result.ident,
            target=job.target,
            options=options,
            worker_key=job.key.public,
            origin_key=origin_key,
            relocatable=result.summary.relocatable,
        )
        reason = buildcache.explain_miss(options.root, inputs)
        if not result.is_cacheable:
            inputs.mark_unknown("the worker could not determine the inputs of the last build")
        buildcache.store(options.root, inputs, result.ident, artifact)
        if options.depot_url is not None and task.is_needed:  # Other plans depend on this one.
            publish(artifact.path, options)
        return structs.replace(
            build_success_result(task, result.ident, artifact, reused=False),
            output=result.output,
            warnings=result.warnings,
            reason=reason,
        )


def build_success_result(
    task: Task, ident: Ident, artifact: BuiltArtifact, *, reused: bool
) -> Result:
    built = Built(
        ident=ident,
        target=task.options.target,
        path=artifact.path,
        result=artifact.result,
        artifact=artifact,
        reused=reused,
        logs=None,
    )
    return Result(plan=task.plan, ident=ident, reused=reused, summary=built.summarize())


def list_trusted_keys(keys: KeyCache) -> tuple[PublicSigningKey, ...]:
    """Return the public signing keys that this host trusts."""
    return tuple(
        keys.public(entry.key)
        for entry in keys.list()
        if entry.kind is KeyKind.SIGNING_PUBLIC and entry.key not in keys.revoked(entry.key.name)
    )


def save_failure_log(response: Answer, options: Options) -> Result:
    """Save a failed build's log locally and return a result that refers to the local copy."""
    result = response.result
    assert result.failure is not None
    if not response.log:
        return result
    path = options.root.path / "cache" / "build" / "cluster" / f"{result.plan.name}.log"
    make_dirs(path.parent)
    with translate_os_errors(path):
        path.write_bytes(response.log)
    remote_path = result.failure.log or ""
    return structs.replace(
        result,
        failure=structs.replace(result.failure, log=str(path)),
        output=result.output.replace(remote_path, str(path)),
    )


def publish_provided(plan: Plan, resolved: ResolvedDependencies, options: Options) -> None:
    """Upload the packages that this host built from included plans and from conda-forge."""
    declared = {ident.family for ident in (*plan.build_deps, *plan.deps)}
    for package in resolved.direct:
        artifact = options.root.artifacts / package.ident.archive_name(package.metadata.target)
        if package.ident.family not in declared and artifact.is_file():
            # Another machine may have signed the same conda-forge packages with its own key.
            with suppress(ConflictError) if package.metadata.has_relocations else nullcontext():
                publish(artifact, options)


def publish(artifact: Path, options: Options) -> None:
    """Upload a package to the unstable channel only, so that workers can install it."""

    async def run() -> None:
        assert options.depot_url is not None
        async with Depot(options.depot_url, token=options.token, proxy=options.proxy) as depot:
            publisher = Publisher(
                depot,
                options.keys,
                [options.root.artifacts],
                channel=None,
                force=False,
                watch=lambda _event: None,
            )
            await publisher.publish(artifact)

    asyncio.run(run())
