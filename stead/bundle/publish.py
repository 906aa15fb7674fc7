"""Build a signed release in a checkout, for `make release`.

    python -m stead.bundle.publish DIRECTORY

docs/reference/installation.md lists the resulting files and the environment variables.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Mapping
from pathlib import Path

from builder.source.cache import sha256_of
from hart.keys.cache import KeyCache
from hart.target import host_target
from stead.bundle import archive
from stead.bundle.cache import lock_cache
from stead.bundle.release_number import SOURCE_DIR, find_own_release
from steadlib.cli.console import say, show_error, show_lines, warn
from steadlib.errors import BuildError, NotFoundError, SteadError
from steadlib.files import get_user_cache_dir, make_dirs


def publish(directory: Path, environ: Mapping[str, str], temporary_dir: Path) -> None:
    """Build a release, keeping the archives of other architectures from the same commit."""
    # CACHE may contain other files, and Stead deletes entries of its own cache directory.
    cache_dir = (
        Path(environ["CACHE"], "stead").absolute() if environ.get("CACHE") else get_user_cache_dir()
    )
    archive.check_preconditions(cache_dir)
    requests = read_requests(environ)
    signing_key = choose_signing_key(environ, temporary_dir)
    signer = " ".join(run("ssh-keygen", "-y", "-f", signing_key).split()[:2])
    wheel_command = (sys.executable, "-m", "hatchling", "build", "--target", "wheel")
    run(*wheel_command, "--directory", temporary_dir / "files")
    for request in requests:
        say(f"building the host bundle for {request.target}")
        with lock_cache(cache_dir) as lock_fd:
            archive.build_archive(request, temporary_dir / "files", cache_dir, lock_fd)
    # The directory's earlier release is changed only after all builds have succeeded.
    replace_files(directory, temporary_dir / "files", requests[0].release)
    script = (SOURCE_DIR / "plans/stead/install.sh").read_text("utf-8")
    (directory / "install.sh").write_text(script.replace("@signer@", signer), "utf-8")
    write_checksums(directory)
    (directory / "SHA256SUMS.sig").unlink(missing_ok=True)
    sign_command = ("ssh-keygen", "-q", "-Y", "sign", "-n", "stead-release", "-f", signing_key)
    run(*sign_command, directory / "SHA256SUMS")


def read_requests(environ: Mapping[str, str]) -> list[archive.BundleRequest]:
    """Return the bundles that the environment variables ask for, or raise an error."""
    if not (release := find_own_release()):
        raise NotFoundError(
            "the time of Stead's commit",
            f"cannot be read in {SOURCE_DIR}",
            next="install git, and run the command in a clone of Stead's repository",
        )
    keys = KeyCache(Path(environ["STEAD_KEYS"]).absolute()) if environ.get("STEAD_KEYS") else None
    if keys is not None:
        keys.latest_secret("stead")
    names = environ.get("ARCHITECTURES", "").split() or [host_target().partition("-")[0]]
    targets = [archive.choose_target(name) for name in names]
    packages = environ["WITH"].split() if "WITH" in environ else archive.INCLUDED_PACKAGES
    return [
        archive.BundleRequest(
            target=target,
            release=release,
            keys=keys,
            packages=("stead", *packages),
            compresses_fast=environ.get("COMPRESSION") == "fast",
        )
        for target in targets
    ]


def choose_signing_key(environ: Mapping[str, str], temporary_dir: Path) -> Path:
    if shutil.which("ssh-keygen") is None:
        raise NotFoundError(
            "ssh-keygen",
            "is not installed, but is needed to sign the release",
            next="on Debian and Ubuntu: apt-get install openssh-client",
        )
    if environ.get("SIGNING_KEY"):
        return Path(environ["SIGNING_KEY"]).expanduser().absolute()
    warn(
        "SIGNING_KEY is not set: a new key signs this release, and install.sh will reject it on "
        "hosts that installed a release with another key"
    )
    run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-C", "", "-f", temporary_dir / "signer")
    return temporary_dir / "signer"


def replace_files(directory: Path, new_files: Path, release: str) -> None:
    """Move the new files into the directory, and delete the files of another commit."""
    make_dirs(directory / "by-digest")
    release_file = directory / "RELEASE"
    if release_file.exists() and release_file.read_text().strip() != release:
        for pattern in ("stead-*-linux.tar.gz", "stead-*-linux.tar.gz.sha256", "stead-*.whl"):
            for path in directory.glob(pattern):
                path.unlink()
    for path in new_files.iterdir():
        shutil.move(path, directory / path.name)
    release_file.write_text(f"{release}\n")


def write_checksums(directory: Path) -> None:
    """Write SHA256SUMS, and for each archive a checksum file and a copy in by-digest."""
    archives = sorted(directory.glob("stead-*-linux.tar.gz"))
    paths = [directory / "RELEASE", *archives, *sorted(directory.glob("stead-*.whl"))]
    checksums = {path: sha256_of(path) for path in paths}
    lines = {path: f"{checksum}  {path.name}" for path, checksum in checksums.items()}
    (directory / "SHA256SUMS").write_text("".join(f"{line}\n" for line in lines.values()))
    for path in directory.glob("by-digest/stead-*.tar.gz"):
        path.unlink()
    for path in archives:
        Path(f"{path}.sha256").write_text(f"{lines[path]}\n")
        # An upload under this name cannot overwrite an archive that a fleet's new hosts need.
        name = f"{path.name.removesuffix('.tar.gz')}-{checksums[path]}.tar.gz"
        shutil.copyfile(path, directory / "by-digest" / name)
        show_lines([lines[path]])


def run(*command: str | Path) -> str:
    """Run a command in the checkout and return its output. It can prompt for a passphrase."""
    result = subprocess.run(command, cwd=SOURCE_DIR, capture_output=True, text=True, check=False)
    if result.returncode != 0:
        raise BuildError(" ".join(map(str, command)), f"failed: {result.stderr.strip()}")
    return result.stdout


def main(directory: str) -> int:
    try:
        with tempfile.TemporaryDirectory(prefix="stead-release-") as temporary_dir:
            publish(Path(directory).absolute(), os.environ, Path(temporary_dir))
    except SteadError as error:
        show_error(error)
        return error.exit_code
    return 0


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
