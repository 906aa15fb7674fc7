"""Download sources by name from the Python package index that pip is configured to use.

No code from the package may run, but pip would run the build backend of an sdist to find its
dependencies. To prevent this, pip is given a checksum that cannot match. It then fails with an
error that contains the file's URL and actual checksum, and this module downloads the file itself.
"""

from __future__ import annotations

import re
import shutil
import sys
from importlib.util import find_spec
from pathlib import Path
from urllib.parse import unquote, urlsplit

from builder.plan.source import Pin, WheelOrSdist, filename_of
from builder.source import https
from builder.source.scheme import FetchContext, FetchedFile
from builder.source.tool import extract_error, run_tool
from hart.installed.relocation import RELOCATIONS_NAME
from steadlib.errors import NotFoundError, UnavailableError
from steadlib.files import translate_os_errors

# No file has this checksum, so pip rejects the download without unpacking it.
IMPOSSIBLE_SHA256 = "0" * 64
# These patterns read pip's report of a mismatch: "NAME from URL: Expected sha256 ... Got HASH".
ACTUAL_HASH = re.compile(r"Got\s+([0-9a-f]{64})")
DOWNLOAD_URL = re.compile(r"\sfrom ((?:https|file)://[^\s)]+)")
INSTALL_HINT = "python3 -m ensurepip, or on Debian and Ubuntu: apt-get install python3-pip"


def fetch(pin: Pin, work_dir: Path, context: FetchContext) -> FetchedFile:
    """Download the wheel or sdist of `name==version`.

    If the pin's checksum is missing or wrong, return only the actual checksum, without a path, so
    that the caller can report it.
    """
    if pin.format is WheelOrSdist.SDIST or pin.sha256 is None:
        url, sha256 = query_url_and_hash(pin, work_dir, context)
        filename = filename_of(unquote(url)) if url else "source"
        # A wheel gets here only if its pin has no checksum.
        if pin.format is WheelOrSdist.WHEEL or pin.sha256 != sha256 or not url:
            return FetchedFile(path=None, filename=filename, sha256=sha256)
        return download_file(url, work_dir, context, filename)
    # pip can download a pinned wheel itself, because that runs no code from the package.
    exit_code, output = pip_download(pin, pin.sha256, work_dir, context)
    files = [path for path in (work_dir / "files").glob("*") if path.is_file()]
    if exit_code == 0 and len(files) == 1:
        return FetchedFile(path=files[0], filename=files[0].name)
    if hash_match := ACTUAL_HASH.search(output):
        return FetchedFile(path=None, filename=pin.locator, sha256=hash_match.group(1))
    raise build_pip_error(pin, output)


def query_url_and_hash(pin: Pin, work_dir: Path, context: FetchContext) -> tuple[str, str]:
    """Query pip for the URL and the SHA-256 checksum of a file. The URL may be empty."""
    _code, output = pip_download(pin, IMPOSSIBLE_SHA256, work_dir, context)
    hash_match = ACTUAL_HASH.search(output)
    url_match = DOWNLOAD_URL.search(output)
    if hash_match is None:
        raise build_pip_error(pin, output)
    url = url_match.group(1) if url_match else ""
    return url, hash_match.group(1)


def pip_download(pin: Pin, sha256: str, work_dir: Path, context: FetchContext) -> tuple[int, str]:
    """Run `pip download` into `work_dir/files`, and return its exit code and output."""
    requirements = work_dir / "requirements.txt"
    with translate_os_errors(requirements):
        requirements.write_text(f"{pin.locator} --hash=sha256:{sha256}\n")
    format_option = "--only-binary" if pin.format is WheelOrSdist.WHEEL else "--no-binary"
    options = [
        "--no-deps",
        "--require-hashes",
        "--no-input",
        "--progress-bar",
        "off",
        "--disable-pip-version-check",
        format_option,
        ":all:",
    ]
    argv = [
        *find_pip_command(context),
        "download",
        *options,
        "--dest",
        str(work_dir / "files"),
        "--requirement",
        str(requirements),
    ]
    return run_tool(
        argv, cwd=work_dir, environ=dict(context.environ) | {"NO_COLOR": "1"}, install=INSTALL_HINT
    )


def find_conda_python(context: FetchContext) -> str | None:
    """Return the Python of the pip on PATH, if that is a dependency from conda-forge."""
    pip = shutil.which("pip3", path=context.environ.get("PATH"))
    if pip is None or not (Path(pip).parent.parent / RELOCATIONS_NAME).exists():
        return None
    return str(Path(pip).with_name("python3"))


def find_pip_command(context: FetchContext) -> list[str]:
    """Return the command that runs the plan's pip, this interpreter's pip or the host's pip."""
    if python := find_conda_python(context):
        return [python, "-I", "-B", "-m", "pip"]
    if find_spec("pip") is not None:
        return [sys.executable, "-I", "-m", "pip"]
    search_path = context.environ.get("PATH")
    executable = shutil.which("pip3", path=search_path) or shutil.which("pip", path=search_path)
    return [executable or "pip3"]


def download_file(url: str, work_dir: Path, context: FetchContext, filename: str) -> FetchedFile:
    """Download a file from the URL that pip reported.

    Private addresses are allowed because the user configured the index.
    """
    parts = urlsplit(url)
    if parts.scheme == "file":
        with translate_os_errors(work_dir):
            shutil.copyfile(unquote(parts.path), work_dir / "download")
        return FetchedFile(work_dir / "download", filename)
    fetched = https.download(
        url.partition("#")[0], work_dir, plain_http=False, allow_private=True, report=context.report
    )
    return FetchedFile(fetched.path, filename)


def build_pip_error(pin: Pin, output: str) -> NotFoundError | UnavailableError:
    if "No matching distribution" in output and "from versions: none" not in output:
        return NotFoundError(
            str(pin),
            f"the index has no such {pin.format} release: {extract_error(output, count=2)}",
        )
    return UnavailableError(
        str(pin),
        f"pip could not fetch the package: {extract_error(output)}",
        next=f"pip download --no-deps {pin.locator}",
    )
