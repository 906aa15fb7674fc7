"""Agent operations that build, install and transfer packages and files.

These are the only operations that a build machine needs. In a request, `home` is the user's build
directory.

The *agent* is the process that a command starts on a host, usually over SSH, and the `channel` is
its connection to that command. A *worker* is a child process of the agent.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import tempfile
import threading
from collections import deque
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import IO, Final

from depot.client.local_install import install_local
from hart.archive.tar_sink import open_tar_sink
from hart.archive.workers import keep_freed_memory
from hart.ident import Ident
from hart.installed.c_library import parse_required_glibc
from hart.installed.tree import InstalledTree, install_hooks_due
from hart.keys.cache import KeyCache
from hart.package import read_beginning
from hart.package_patch import generate_patch, restore_package
from hart.root import DEFAULT_ROOT, Root
from hart.target import host_target
from stead.agent.channel import Channel
from stead.agent.old_builds import delete_old_builds
from stead.hosts import operations
from stead.hosts.local_state import build_environment, get_state_dir
from stead.hosts.protocol import (
    CHUNK_SIZE,
    Operation,
    Response,
    create_unpacker,
    pack_frame,
)
from stead.hosts.replies import Artifact, PackageUpdate
from steadlib.errors import NotFoundError, SteadError
from steadlib.files import make_dirs, open_atomic, translate_os_errors
from steadlib.messages import from_plain

PYTHON_MODULE_COMMAND: Final = (sys.executable, "-P", "-m")
STDERR_LINES_KEPT: Final = 5  # The number of final lines that are kept for an error message.


def run_streaming(
    channel: Channel,
    argv: Sequence[str],
    *,
    say: Callable[[str], None],
    sink: Callable[[bytes], object],
    given: bytes = b"",
    cwd: str | None = None,
    env: Mapping[str, str] | None = None,
) -> tuple[int, list[str]]:
    """Run a program and return its exit code and the last lines of its stderr.

    `given` is written to stdin. Stdout is passed to `sink`, and each line of stderr to `say`.
    Variables with an empty value are removed from the environment. The program is terminated if the
    connection closes.
    """
    pipe = subprocess.PIPE
    lines = deque[str](maxlen=STDERR_LINES_KEPT)

    def relay(stream: IO[bytes]) -> None:
        for line in stream:
            lines.append(line.decode(errors="replace").rstrip())
            say(lines[-1])

    variables = {name: value for name, value in {**os.environ, **(env or {})}.items() if value}
    with subprocess.Popen(
        argv, stdin=pipe, stdout=pipe, stderr=pipe, cwd=cwd, env=variables
    ) as child:
        assert child.stdin is not None
        assert child.stdout is not None
        channel.track_child(child)
        stderr_thread = threading.Thread(target=relay, args=(child.stderr,))
        stderr_thread.start()
        with suppress(BrokenPipeError), child.stdin:
            child.stdin.write(given)
        while chunk := os.read(child.stdout.fileno(), CHUNK_SIZE):
            sink(chunk)
        stderr_thread.join()
    return child.returncode, [line.strip() for line in lines]


def run_worker[Reply](
    channel: Channel,
    worker: str,
    request: Operation[Reply],
    *,
    cwd: str | None = None,
    env: Mapping[str, str] | None = None,
) -> Reply:
    """Run an operation in a child process, using the named module in `workers/`."""
    reader = create_unpacker()
    argv = [*PYTHON_MODULE_COMMAND, f"stead.agent.workers.{worker}"]
    code, lines = run_streaming(
        channel,
        argv,
        say=channel.say,
        sink=reader.feed,
        given=pack_frame(request.to_call()),
        cwd=cwd,
        env=env,
    )
    if code != 0:
        raise SteadError(request.wire_name(), "; ".join([*lines, f"exit code {code}"]))
    # The worker writes a single response to its stdout.
    return request.read_reply(from_plain(next(reader, None), Response, thing=request.wire_name()))


def init_plan(request: operations.InitPlan, channel: Channel) -> None:
    run_worker(channel, "plan", request, cwd=request.source, env=build_environment(request.home))


def build_package(request: operations.BuildPackage, channel: Channel) -> str:
    return run_worker(
        channel,
        "build",
        request,
        cwd=request.source,
        env=build_environment(request.home, request.token),
    )


def check_packages(request: operations.CheckPackages, channel: Channel) -> list[PackageUpdate]:
    environment = build_environment(request.home)
    return run_worker(channel, "build", request, cwd=request.home, env=environment)


def upload_packages(request: operations.UploadPackages, channel: Channel) -> None:
    run_worker(
        channel,
        "transfer",
        request,
        cwd=request.home,
        env=build_environment(request.home, request.token),
    )


def install_files(request: operations.InstallFiles, channel: Channel) -> None:
    """Install archives. Only install hooks and missing dependencies need a worker."""
    root = Root.choose(None, os.environ)
    tree, keys = InstalledTree(root), KeyCache.choose(root, os.environ, None)
    keep_freed_memory()
    for path in request.paths:
        report = install_local(tree, keys, Path(path), target=host_target(), warn=channel.say)
        if report is None or any(map(install_hooks_due, tree.closure(report.package))):
            run_worker(channel, "transfer", operations.InstallFiles([path]))


def install_release(request: operations.InstallRelease, channel: Channel) -> None:
    run_worker(channel, "transfer", request, env={"STEAD_TOKEN": request.token})


def receive_file(request: operations.WriteFile, channel: Channel) -> None:
    """Write the data sent by the client to a file atomically."""
    chunks = channel.receive_chunks()
    try:
        with translate_os_errors(Path(request.path)):
            make_dirs(Path(request.path).parent, mode=0o700)
            with open_atomic(Path(request.path), mode=request.mode) as file:
                file.writelines(chunks)
    finally:
        drain(chunks)


def copy_file(request: operations.CopyFile) -> None:
    path = Path(request.path)
    make_dirs(path.parent, mode=0o700)
    with Path(request.source).open("rb") as source, open_atomic(path, mode=0o600) as file:
        shutil.copyfileobj(source, file)


def drain(chunks: Iterator[bytes]) -> None:
    """Discard the remaining chunks, which the client keeps sending even after an error."""
    for _ in chunks:
        continue


def send_file(request: operations.ReadFile, channel: Channel) -> None:
    """Send the contents of a file to the client."""
    if not Path(request.path).exists():
        raise NotFoundError(request.path, "does not exist")
    with translate_os_errors(Path(request.path)), Path(request.path).open("rb") as file:
        while chunk := file.read(CHUNK_SIZE):
            channel.write(chunk)


def send_patch(request: operations.ReadPatch, channel: Channel) -> str:
    path = Path(request.path)
    for base in request.bases:
        old_path = path.with_name(Ident.parse_full(base).archive_name(host_target()))
        if old_path.is_file():
            with translate_os_errors(path), old_path.open("rb") as old, path.open("rb") as new:
                for part in generate_patch(old, new):
                    for start in range(0, len(part), CHUNK_SIZE):
                        channel.write(part[start : start + CHUNK_SIZE])
            return base
    return ""


def receive_patch(request: operations.WritePatched, channel: Channel) -> None:
    path, chunks = Path(request.path), channel.receive_chunks()
    try:
        previous = Root(DEFAULT_ROOT).package(Ident.parse_full(request.base))
        make_dirs(path.parent, mode=0o700)
        with translate_os_errors(path), tempfile.TemporaryFile(dir=path.parent) as patch:
            patch.writelines(chunks)
            patch.seek(0)
            with open_atomic(path, mode=0o600) as file:
                file.writelines(restore_package(patch, previous))
    finally:
        drain(chunks)


def pack(request: operations.Pack, channel: Channel) -> None:
    """Send the requested files and directories as a tar archive, skipping missing ones."""
    names = [name for name in request.names if Path(request.folder, name).exists()]
    # `-T /dev/null` lets tar create an empty archive if there are no names.
    argv = ["tar", "-c", "-f", "-", "-C", request.folder, "-T", "/dev/null", "--", *names]
    code, lines = run_streaming(channel, argv, say=channel.say, sink=channel.write)
    if code != 0:
        raise SteadError("tar", "; ".join(lines) or f"exit code {code}")


def unpack(request: operations.Unpack, channel: Channel) -> None:
    """Replace a directory with the contents of a tar archive."""
    chunks = channel.receive_chunks()
    try:
        with translate_os_errors(Path(request.folder)):
            shutil.rmtree(request.folder, ignore_errors=True)
            make_dirs(Path(request.folder), mode=0o700)
        with open_tar_sink(Path(request.folder), thing=f"upload to {request.folder}") as sink:
            for chunk in chunks:
                sink(chunk)
    finally:
        drain(chunks)


def list_artifacts(request: operations.ListArtifacts) -> list[Artifact]:
    """List the archives of a release and its dependencies, with their signing keys.

    The archives must be in the requested directory. Each package is listed after its dependencies.
    """
    by_ident: dict[Ident, Artifact] = {}

    def add_with_dependencies(ident: Ident) -> None:
        if ident in by_ident:
            return
        path = Path(request.folder, ident.archive_name(host_target()))
        if not path.is_file():
            raise NotFoundError(f"package {ident}", f"is not in {request.folder}")
        with translate_os_errors(path), path.open("rb") as file:
            header, metadata = read_beginning(file, thing=str(path))
        for dependency in metadata.deps:
            add_with_dependencies(dependency)
        by_ident[ident] = Artifact(
            ident=str(ident),
            path=str(path),
            key=str(header.key),
            size=path.stat().st_size,
            glibc=parse_required_glibc(metadata.manifest) or "",
        )

    add_with_dependencies(Ident.parse_full(request.ident))
    return list(by_ident.values())


def create_build_directory(request: operations.OpenWorkplace) -> str:
    """Create the build directory and return its path.

    Users who share a login on a build machine each get their own directory.
    """
    directory = get_state_dir() / "people" / request.person if request.person else get_state_dir()
    make_dirs(directory, mode=0o700)
    return str(directory)


OPERATIONS = (
    receive_file,
    copy_file,
    send_file,
    send_patch,
    receive_patch,
    pack,
    unpack,
    list_artifacts,
    delete_old_builds,
    create_build_directory,
    init_plan,
    build_package,
    check_packages,
    upload_packages,
    install_files,
    install_release,
)
