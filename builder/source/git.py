"""Fetch sources from a specific commit of a Git repository.

Git verifies the files, because a commit ID is a hash of the commit's contents. The files are
exported exactly as stored, without hooks, filters, line ending conversions or export attributes, so
every host gets the same bytes.

Remote repositories must use HTTPS, and their IP addresses are checked like those of other downloads
(see guard.py). A repository on this machine or on a private network requires the caller's
permission. Submodules are fetched only if the plan requests them.
"""

from __future__ import annotations

import copy
import re
import tarfile
from collections.abc import Sequence
from pathlib import Path
from typing import Final
from urllib.parse import urljoin, urlsplit

from builder.plan.source import Pin
from builder.source import lfs
from builder.source.https import resolve_and_validate
from builder.source.scheme import FetchContext, FetchedFile
from builder.source.tool import extract_error, run_tool
from steadlib.errors import DeniedError, LimitError, NotFoundError, PlanError, UnavailableError
from steadlib.files import make_dirs, translate_os_errors
from steadlib.http.network_error import ProxyError
from steadlib.http.proxy import choose_proxy
from steadlib.recovery import Recovery

# The Git attributes that turn off every conversion, so that files are exported exactly as stored.
RAW_ATTRIBUTES: Final = (
    "* -text -eol -ident -filter -working-tree-encoding -export-subst -export-ignore\n"
)
SETTINGS: Final = ("core.hooksPath=/dev/null", "tar.umask=0022", "protocol.version=2", "gc.auto=0")
# Matches a submodule in the output of `git ls-tree`. Git gives submodules the mode 160000.
GITLINK_ENTRY: Final = re.compile(r"160000 commit (?P<commit>[0-9a-f]{40})\t(?P<path>.+)")
# Matches a line of `git config`, such as "submodule.zlib.path vendor/zlib".
SUBMODULE_SETTING: Final = re.compile(r"submodule\.(.+)\.(path|url) (.+)")
SUBMODULES_MAX: Final = 200  # The limit per source, including nested submodules.
INSTALL_HINT: Final = "install git (on Debian and Ubuntu: apt-get install git)"


def fetch(pin: Pin, work_dir: Path, context: FetchContext) -> FetchedFile:
    """Fetch a commit and return a tar archive with its files in one top-level directory."""
    assert pin.commit is not None, pin
    last_segment = pin.locator.rstrip("/").rpartition("/")[2].removesuffix(".git")
    name = re.sub(r"[^A-Za-z0-9._+-]", "_", last_segment) or "repository"
    # Each item holds a repository's directory in the archive, its URL and its commit.
    repositories = [(f"{name}-{pin.commit}/", pin.locator, pin.commit)]
    archive = work_dir / "download.tar"
    with (
        translate_os_errors(archive),
        tarfile.open(archive, "w", format=tarfile.PAX_FORMAT) as combined,
    ):
        # Submodules are appended to the list during iteration.
        for index, (prefix, url, commit) in enumerate(repositories):
            if index > SUBMODULES_MAX:
                raise LimitError(str(pin), f"has more than {SUBMODULES_MAX} submodules")
            repository = Repository(work_dir / f"{index}.git", url, commit, context)
            repository.fetch()
            append_archive(combined, repository.export_archive(), prefix)
            if pin.submodules:
                repositories += [
                    (f"{prefix}{path}/", submodule_url, submodule_commit)
                    for path, submodule_url, submodule_commit in repository.list_submodules()
                ]
    return FetchedFile(archive, f"{name}-{pin.commit}.tar")


def find_lfs_pointers(archive: Path) -> list[str]:
    """Return the paths of the Git LFS pointers in an archive, without its top-level directory."""
    with translate_os_errors(archive), tarfile.open(archive) as files:
        small_files = (
            (member.name, files.extractfile(member))
            for member in files
            if member.isreg() and member.size < lfs.POINTER_MAX
        )
        return [
            name.partition("/")[2]
            for name, content in small_files
            if content is not None and lfs.is_pointer(content.read())
        ]


def append_archive(combined: tarfile.TarFile, archive: Path, prefix: str) -> None:
    """Copy the members of `archive` into the combined archive, under a directory prefix."""
    with translate_os_errors(archive), tarfile.open(archive) as source:
        for member in source:
            renamed_member = copy.copy(member)
            renamed_member.name = f"{prefix}{member.name}"
            renamed_member.pax_headers = {}
            combined.addfile(renamed_member, source.extractfile(member) if member.isreg() else None)


class Repository:
    """A temporary bare repository that is used to fetch one commit."""

    def __init__(self, path: Path, url: str, commit: str, context: FetchContext) -> None:
        self.path = path
        self.url = url
        self.commit = commit
        self.context = context
        try:
            self.proxy = choose_proxy(url, context.environ)
        except ProxyError as error:
            raise UnavailableError(f"git {url}", str(error), recovery=Recovery.PERMANENT) from None
        make_dirs(path)

    def fetch(self) -> None:
        """Fetch only the commit, or all branches and tags if the server does not allow that."""
        self.run_checked("init", "--quiet", "--bare", "--template=", ".")
        make_dirs(self.path / "info")
        with translate_os_errors(self.path):
            (self.path / "info" / "attributes").write_text(RAW_ATTRIBUTES)
        protocol = "file" if self.is_local else "https"
        options = ["-c", f"protocol.{protocol}.allow=always", *self.build_address_options()]
        fetch_args = [
            *options,
            "fetch",
            "--quiet",
            "--no-tags",
            "--no-recurse-submodules",
            "--no-write-fetch-head",
        ]
        exit_code, _ = self.run(*fetch_args, "--depth=1", self.url, self.commit)
        if exit_code == 0:
            return
        exit_code, output = self.run(
            *fetch_args, self.url, "+refs/heads/*:refs/heads/*", "+refs/tags/*:refs/tags/*"
        )
        if exit_code != 0:
            hint = (
                "use the URL that the server redirects to"
                if re.search(r"error: 30[1278]|redirect", output)
                else f"git ls-remote {self.url}"
            )
            raise UnavailableError(
                f"git {self.url}", f"could not be fetched: {extract_error(output)}", next=hint
            )
        exit_code, _ = self.run("cat-file", "-e", f"{self.commit}^{{commit}}")
        if exit_code != 0:
            raise NotFoundError(
                f"git {self.url}",
                f"has no commit {self.commit} on a branch or tag",
                next=f"git ls-remote {self.url}",
                reason="unknown_commit",
            )

    @property
    def is_local(self) -> bool:
        return self.url.startswith("file://")

    def build_address_options(self) -> Sequence[str]:
        """Return Git options that restrict connections to validated addresses or the proxy."""
        if self.context.allow_private:
            return ()
        if self.is_local:
            raise DeniedError(
                f"git {self.url}",
                "is a local repository",
                next="to allow this source, rerun with --allow-private-sources",
                reason="local_repository",
            )
        parts = urlsplit(self.url)
        assert parts.hostname, self.url
        port = parts.port or 443
        proxied = self.proxy is not None
        resolved = resolve_and_validate(
            self.url, parts.hostname, port, allow_private=False, proxied=proxied
        )
        # Redirects are disabled because their targets would not be validated.
        if proxied:
            # `run` passes the proxy URL in the environment, because other users can read a command
            # line.
            return ("-c", "http.followRedirects=false")
        # Make Git connect to the validated addresses instead of resolving the name again.
        addresses = [f"[{address}]" if ":" in address else address for address in resolved]
        resolve_setting = (
            f"http.curloptResolve={parts.hostname}:{port}:{','.join(dict.fromkeys(addresses))}"
        )
        return ("-c", resolve_setting, "-c", "http.proxy=", "-c", "http.followRedirects=false")

    def export_archive(self) -> Path:
        """Export the commit to a tar archive and return the archive's path."""
        file = self.path / "files.tar"
        self.run_checked("archive", "--format=tar", f"--output={file}", self.commit)
        return file

    def list_submodules(self) -> list[tuple[str, str, str]]:
        """Return the path, URL and commit of each direct submodule."""
        tree_lines = self.run_checked("ls-tree", "-r", self.commit).splitlines()
        matches = map(GITLINK_ENTRY.fullmatch, tree_lines)
        commits_by_path = {match["path"]: match["commit"] for match in matches if match}
        if not commits_by_path:
            return []
        modules: dict[str, dict[str, str]] = {}
        settings = self.run_checked(
            "config", "--blob", f"{self.commit}:.gitmodules", "--get-regexp", r"\.(path|url)$"
        )
        for name, key, value in SUBMODULE_SETTING.findall(settings):
            modules.setdefault(name, {})[key] = value
        submodules = []
        for entry in modules.values():
            url = entry.get("url", "")
            if url.startswith(("./", "../")):
                url = urljoin(f"{self.url.rstrip('/')}/", url)
            if (path := entry.get("path", "")) not in commits_by_path:
                continue
            if not url.startswith("file:///" if self.is_local else "https://"):
                raise PlanError(
                    f"submodule {path}",
                    f"has the URL {url}, but only https is supported",
                    next="add the submodule as a separate source",
                )
            submodules.append((path, url, commits_by_path[path]))
        return submodules

    def run_checked(self, *argv: str) -> str:
        """Run a Git command on the local repository and return its output."""
        code, output = self.run(*argv)
        if code != 0:
            raise UnavailableError(
                f"git {self.url}", f"git {argv[0]} failed: {extract_error(output)}"
            )
        return output

    def run(self, *argv: str) -> tuple[int, str]:
        """Run Git without prompts, allowing only the transports that `argv` enables."""
        inherited = {
            name: value
            for name, value in self.context.environ.items()
            if not name.startswith("GIT_") or name == "GIT_SSL_CAINFO"
        }
        inherited = {
            name: value for name, value in inherited.items() if not name.lower().endswith("_proxy")
        }
        if proxy := self.proxy:
            inherited["https_proxy"] = proxy.url
        environ = inherited | {
            "GIT_TERMINAL_PROMPT": "0",
            "GIT_ASKPASS": "true",
            "GIT_DIR": str(self.path),
        }
        settings: list[str] = []
        for setting in ("protocol.allow=never", *SETTINGS):
            settings += ["-c", setting]
        return run_tool(
            ["git", *settings, *argv], cwd=self.path, environ=environ, install=INSTALL_HINT
        )
