"""Lock and fetch the artifacts of a Maven project.

A pom.xml contains no hashes, so `maven.lock` lists every file that Maven needs with its SHA-256
checksum. The file has the format that `sha256sum -c` reads, and its paths are relative to Maven's
local repository.

`pin` writes the lock file. It has to run the project's build once, because plugins resolve
artifacts only when they run. `fetch` runs nothing but Maven's own dependency plugin, which copies
the artifacts.
"""

from __future__ import annotations

import hashlib
import os
import posixpath
import re
import shlex
import shutil
import tempfile
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Final
from xml.sax.saxutils import escape

from msgspec import Struct

from builder.plan.accepted_version import parse_version
from builder.source import maven_project
from builder.source.cache import sha256_of
from builder.source.file_copy import copy_file
from builder.source.folder import WHOLE_DIRECTORY, copy_folder_source
from builder.source.lock_files.client import (
    PackageManager,
    find_previous_fetches,
    run_package_manager,
)
from builder.source.lock_files.locked import LockFetch
from builder.source.scheme import FetchContext
from builder.source.tool import extract_error, run_tool
from builder.source.unpack import unpack
from steadlib.errors import BuildError, NotFoundError, PlanError, TrustError, UnavailableError
from steadlib.files import is_visible_file, make_dirs, read_text, translate_os_errors, write_atomic
from steadlib.limits import LOCK_FILE_MAX

LOCK_FILE_NAME: Final = "maven.lock"
METADATA_FILE: Final = "maven-metadata-local.xml"
MAVEN: Final = PackageManager(
    install_hint="install Maven (on Debian and Ubuntu: apt-get install maven)",
    checksum_mismatch=re.compile("Checksum validation failed"),
    lock_outdated=re.compile("Non-parseable POM|Malformed POM"),
    relock_command=f"rm {LOCK_FILE_NAME} && stead plan pin",
)
OPTIONS: Final = ("--batch-mode", "--no-transfer-progress")
# The test plugin downloads its dependencies only if it finds tests. These options therefore select
# all test classes, but with a method name that matches nothing.
SKIP_TEST_OPTIONS: Final = (
    "-Dtest=*#none-of-them",
    "-Dsurefire.failIfNoSpecifiedTests=false",
    "-DfailIfNoTests=false",
    "-Dmaven.test.failure.ignore=true",
)
COPY_GOAL: Final = "org.apache.maven.plugins:maven-dependency-plugin:3.6.1:copy"
# Matches a checksum, two spaces and a path with at least four segments, none of them hidden.
LOCK_LINE: Final = re.compile(
    r"(?P<sha256>[0-9a-f]{64})  (?P<path>(?!\.)[\w.+-]+(?:/(?!\.)[\w.+-]+){3,})"
)
LOCK_FILE_HEADER: Final = (
    "# All files that Maven needs for this project, as in its local repository. To write it again: "
    "rm maven.lock && stead plan pin"
)
# This prefix is followed by a hash of the POM content that determines which artifacts are needed.
PROJECT_HASH_PREFIX: Final = "# project "
# Matches the checksum, signature and metadata files that Maven keeps next to the artifacts.
BOOKKEEPING_FILE: Final = re.compile(
    r"\.(?:sha1|sha256|sha512|md5|asc|lastUpdated|repositories|properties|lock)$|/maven-metadata[^/]*$"
)
# The local repository from the last `pin` is kept under this name, next to the fetched directories.
PINNED_REPOSITORY_DIR: Final = "maven-pinned"
# Captures the content of a <repositories> or <pluginRepositories> element.
REPOSITORIES_ELEMENT: Final = re.compile(
    r"<(?:r|pluginR)epositories>(.*?)</(?:r|pluginR)epositories>", re.DOTALL
)
PROPERTIES_FILE: Final = ".mvn/wrapper/maven-wrapper.properties"
# Matches a setting such as
# distributionUrl=https://HOST/org/apache/maven/apache-maven/3.9.9/apache-maven-3.9.9-bin.zip
DISTRIBUTION_URL: Final = re.compile(
    r"(?m)^distributionUrl\s*=.*/(?P<path>org/apache/maven/apache-maven/(?P<version>[\d.]+)"
    r"/apache-maven-(?P=version)-bin\.zip)\s*$"
)
INSTALLED_VERSION: Final = re.compile(r"Apache Maven ([\d.]+)")
# The distribution is unpacked into this directory, next to the artifacts.
UNPACK_DIR: Final = "maven"
STARTUP_SCRIPT: Final = 'PATH="$(dirname "$BASH_SOURCE")/maven/bin:$PATH"\n'


class Artifact(Struct, frozen=True):
    """An entry in the lock file.

    `path` has the form GROUP/NAME/VERSION/NAME-VERSION[-CLASSIFIER].TYPE, where the parts of GROUP
    are separated by slashes.
    """

    sha256: str
    path: str

    @property
    def xml_element(self) -> str:
        """The XML element that makes the dependency plugin copy this artifact to `path`."""
        *group, name, version, file = self.path.split("/")
        classifier, _, kind = file.removeprefix(f"{name}-{version}").partition(".")
        parts = {
            "groupId": ".".join(group),
            "artifactId": name,
            "version": version,
            "type": kind,
            "classifier": classifier.removeprefix("-"),
        }
        parts |= {"outputDirectory": "${to}/" + self.path.rpartition("/")[0], "destFileName": file}
        children = "".join(
            f"<{key}>{escape(value)}</{key}>" for key, value in parts.items() if value
        )
        return f"<artifactItem>{children}</artifactItem>"


def inputs(file: Path, context: FetchContext) -> list[bytes]:
    """Return the values that make up the cache key of the fetched artifacts.

    Raise PlanError if the project's POM files have changed since the lock file was written.
    """
    text = read_text(file, limit=LOCK_FILE_MAX)
    recorded_digest: str | None = None
    for line in text.splitlines():
        if line.startswith(PROJECT_HASH_PREFIX):
            recorded_digest = line.removeprefix(PROJECT_HASH_PREFIX)
            break
    # Accept either hash, because lock files from older versions of Stead did not cover parent POMs.
    current_digests = (
        hash_poms(find_pom_files(file.parent, with_parents=with_parents))
        for with_parents in (True, False)
    )
    if recorded_digest is not None and recorded_digest not in current_digests:
        # Show the path, because a module's lock file is in a parent directory.
        relock_command = f"rm {shlex.quote(os.path.relpath(file))} && {context.pin_command}"
        raise PlanError(
            f"lock file {file.name}",
            "is out of date: the dependencies or plugins in pom.xml have changed",
            next=relock_command,
        )
    return [text.encode()]


def find_pom_files(project_dir: Path, *, with_parents: bool = True) -> list[Path]:
    """Return the pom.xml files of a project, its modules and its parents, with its own first."""
    file = project_dir / maven_project.POM
    if not file.is_file():
        raise NotFoundError(
            f"pom.xml in {project_dir}", f"does not exist, but {LOCK_FILE_NAME} requires it"
        )
    return [
        Path(path)
        for path in maven_project.list_related_poms(
            str(file.absolute()), read_pom, with_parents=with_parents
        )
    ]


def read_pom(path: str) -> str:
    """Return the text of a pom.xml without comments, or an empty string if it is missing."""
    if not is_visible_file(Path(path)):
        return ""
    return maven_project.strip_comments(read_text(Path(path), limit=LOCK_FILE_MAX))


def hash_poms(files: Sequence[Path]) -> str:
    """Hash POM files, ignoring whitespace, comments and the project's own version."""
    texts = ["".join(read_pom(str(file)).split()) for file in files]
    project_version = re.search(
        r"<version>[^<]*</version>", maven_project.SECTIONS.sub("", texts[0])
    )
    if project_version:
        texts = [text.replace(project_version[0], "") for text in texts]
    return hashlib.sha256("\n".join(texts).encode()).hexdigest()


def read_lock_file(file: Path) -> list[Artifact]:
    """Parse a lock file and return its artifacts."""
    lines = read_text(file, limit=LOCK_FILE_MAX).splitlines()
    matches = [
        (number, LOCK_LINE.fullmatch(line))
        for number, line in enumerate(lines, 1)
        if line.strip() and not line.startswith("#")
    ]
    if invalid_line := next((number for number, match in matches if match is None), None):
        raise PlanError(
            f"lock file {file.name}",
            f"line {invalid_line}: expected a sha256 and a Maven repository path",
            next=MAVEN.relock_command,
        )
    return [Artifact(match["sha256"], match["path"]) for _, match in matches if match]


def fetch(lock: LockFetch) -> None:
    """Populate a local Maven repository with the locked artifacts.

    Artifacts are copied from the user's local repository or a previous fetch if possible. The rest
    are downloaded from the project's repositories.
    """
    home = Path(lock.context.environ.get("HOME", "/nonexistent"))
    local_repositories = [
        home / ".m2/repository",
        # The current fetch is in a temporary directory next to the finished ones.
        lock.output_dir.parent.parent / PINNED_REPOSITORY_DIR,
        *find_previous_fetches(lock, "org/apache/maven"),
    ]
    missing = [
        artifact
        for artifact in read_lock_file(lock.lock_file)
        if not copy_from_local(artifact, local_repositories, lock.output_dir)
    ]
    if missing:
        download(missing, lock)
    unpack_distribution(lock.output_dir)
    write_plugin_metadata(lock.output_dir)


def write_plugin_metadata(repository: Path) -> None:
    """Let a goal such as `dependency:copy-dependencies` find its locked plugin offline.

    Maven 3.10 looks up the prefix and the version of a plugin that the POM does not name.
    """
    group = repository / "org/apache/maven/plugins"
    jars = sorted(
        group.glob("maven-*-plugin/*/*.jar"), key=lambda jar: parse_version(jar.parent.name)
    )
    newest = {jar.parent.parent.name: escape(jar.parent.name) for jar in jars}
    plugins = ""
    for name, version in newest.items():
        prefix = name.removeprefix("maven-").removesuffix("-plugin")
        plugins += f"<plugin><prefix>{prefix}</prefix><artifactId>{name}</artifactId></plugin>"
        versions = f"<release>{version}</release><versions><version>{version}</version></versions>"
        text = f"<metadata><versioning>{versions}</versioning></metadata>"
        write_atomic(group / name / METADATA_FILE, text.encode())
    if plugins:
        text = f"<metadata><plugins>{plugins}</plugins></metadata>"
        write_atomic(group / METADATA_FILE, text.encode())


def download(missing: Sequence[Artifact], lock: LockFetch) -> None:
    """Download artifacts from the project's repositories and verify their checksums."""
    with translate_os_errors(lock.work_dir):
        (lock.work_dir / "pom.xml").write_text(
            render_copy_pom(missing, find_pom_files(lock.app_dir))
        )
    run_package_manager(
        MAVEN,
        lock,
        ["mvn", *OPTIONS, f"-Dto={lock.output_dir}", COPY_GOAL],
        cwd=lock.work_dir,
        variables={},
    )
    if mismatched := [
        artifact.path
        for artifact in missing
        if not has_checksum(lock.output_dir / artifact.path, artifact.sha256)
    ]:
        listing = ", ".join(mismatched[:5])
        if len(mismatched) > 5:
            listing += ", …"
        raise TrustError(
            f"lock file {lock.lock_file.name}",
            f"checksum mismatch for {listing}",
            next="compare the checksums with the publisher's before you pin these files again",
        )


def copy_from_local(artifact: Artifact, repositories: Iterable[Path], destination: Path) -> bool:
    """Copy an artifact from the first local repository that has it with the right checksum.

    Return False if no repository has it.
    """
    candidates = (repository / artifact.path for repository in repositories)
    local_file = next((path for path in candidates if has_checksum(path, artifact.sha256)), None)
    if local_file is None:
        return False
    with translate_os_errors(destination):
        (destination / artifact.path).parent.mkdir(parents=True, exist_ok=True)
        copy_file(local_file, destination / artifact.path)
    return True


def has_checksum(path: Path, sha256: str) -> bool:
    return is_visible_file(path) and sha256_of(path) == sha256


def render_copy_pom(artifacts: Iterable[Artifact], pom_files: Iterable[Path]) -> str:
    """Generate a POM that copies artifacts from the repositories declared in `pom_files`."""
    repositories_by_id: dict[str, str] = {}
    for file in pom_files:
        with translate_os_errors(file):
            text = read_pom(str(file)).replace("pluginRepository>", "repository>")
        declarations = "".join(REPOSITORIES_ELEMENT.findall(text))
        for repository in re.findall(r"<repository>.*?</repository>", declarations, re.DOTALL):
            id_match = re.search(r"<id>\s*(.*?)\s*</id>", repository)
            repository_id = id_match[1] if id_match else ""
            repositories_by_id.setdefault(repository_id, repository)
    artifact_items = "".join(f"{artifact.xml_element}\n" for artifact in artifacts)
    return f"""\
<project xmlns="http://maven.apache.org/POM/4.0.0">
<modelVersion>4.0.0</modelVersion><groupId>stead</groupId><artifactId>fetch</artifactId><version>1</version><packaging>pom</packaging>
<repositories>{"".join(repositories_by_id.values())}</repositories>
<build><plugins><plugin><artifactId>maven-dependency-plugin</artifactId><configuration><artifactItems>
{artifact_items}</artifactItems></configuration></plugin></plugins></build>
</project>
"""


def pin(file: Path, context: FetchContext) -> Path:
    """Write the lock file next to a pom.xml, and return its path.

    This runs the project's own build, but none of its tests.
    """
    project_dir = file.parent.absolute()
    pom_files = find_pom_files(project_dir)
    context.report(f"{pom_files[0]}: running mvn package once to determine the required artifacts")
    cache_dir = context.cache / "locked"
    make_dirs(cache_dir)
    with translate_os_errors(cache_dir):
        work_dir = Path(tempfile.mkdtemp(prefix=".pin-", dir=cache_dir))
    try:
        repository = work_dir / "repository"
        program = choose_maven(project_dir, work_dir, repository, context)
        argv = [program, *prepare_build(project_dir, work_dir, repository)]
        exit_code, output = run_tool(
            argv, cwd=work_dir, environ=context.environ, install=MAVEN.install_hint
        )
        if exit_code != 0:
            raise BuildError(
                str(pom_files[0]),
                f"the Maven build failed: {extract_error(output)}",
                next=f"cd {project_dir} && mvn package",
            )
        artifacts = _list_artifacts(repository)
        _reject_snapshots(artifacts, pom_files[0])
        write_atomic(project_dir / LOCK_FILE_NAME, _render_lock_file(artifacts, pom_files).encode())
        # Keep the repository, so that the next fetch need not download the artifacts again.
        with translate_os_errors(cache_dir):
            shutil.rmtree(cache_dir / PINNED_REPOSITORY_DIR, ignore_errors=True)
            repository.rename(cache_dir / PINNED_REPOSITORY_DIR)
    finally:
        shutil.rmtree(work_dir, ignore_errors=True)
    return project_dir / LOCK_FILE_NAME


def _list_artifacts(repository: Path) -> list[Artifact]:
    """Return the artifacts in a local Maven repository, sorted by path."""
    with translate_os_errors(repository):
        names = sorted(
            path.relative_to(repository).as_posix()
            for path in repository.rglob("*")
            if path.is_file()
        )
        return [
            Artifact(sha256_of(repository / name), name)
            for name in names
            if not BOOKKEEPING_FILE.search(name)
        ]


def _reject_snapshots(artifacts: Iterable[Artifact], project_pom: Path) -> None:
    """Raise PlanError for snapshot versions, whose content can change at any time."""
    snapshots = sorted(
        {
            artifact.path.rpartition("/")[0]
            for artifact in artifacts
            if "-SNAPSHOT/" in artifact.path
        }
    )
    if snapshots:
        raise PlanError(
            str(project_pom),
            f"depends on snapshot versions, which cannot be locked: {', '.join(snapshots)}",
            next="use releases instead of snapshots",
        )


def _render_lock_file(artifacts: Iterable[Artifact], pom_files: Sequence[Path]) -> str:
    return "\n".join(
        [
            LOCK_FILE_HEADER,
            PROJECT_HASH_PREFIX + hash_poms(pom_files),
            *(f"{artifact.sha256}  {artifact.path}" for artifact in artifacts),
            "",
        ]
    )


def choose_maven(project_dir: Path, work_dir: Path, repository: Path, context: FetchContext) -> str:
    """Return the Maven executable with which to build the project.

    This is the host's Maven, unless the project's Maven Wrapper specifies a newer version. In that
    case, the newer distribution is downloaded and added to `repository`.
    """
    if not (path := find_required_distribution(project_dir, context, MAVEN.install_hint)):
        return "mvn"
    context.report(f"fetching {posixpath.basename(path)}, required by the project's Maven Wrapper")
    with translate_os_errors(work_dir):
        distribution = Artifact(sha256="", path=path)  # Its checksum is not known yet.
        (work_dir / "pom.xml").write_text(render_copy_pom([distribution], []))
    exit_code, output = run_tool(
        ["mvn", *OPTIONS, f"-Dto={work_dir / 'wrapper'}", COPY_GOAL],
        cwd=work_dir,
        environ=context.environ,
        install=MAVEN.install_hint,
    )
    if exit_code != 0:
        raise UnavailableError(
            posixpath.basename(path), f"Maven could not download the file: {extract_error(output)}"
        )
    with translate_os_errors(repository):
        (repository / path).parent.mkdir(parents=True)
        shutil.copyfile(work_dir / "wrapper" / path, repository / path)
    return str(unpack_distribution(work_dir / "wrapper"))


def prepare_build(project_dir: Path, work_dir: Path, repository: Path) -> list[str]:
    """Copy the project to the working directory and return the arguments that build it.

    A module is built together with the modules on which it depends.
    """
    pom = str(project_dir / maven_project.POM)
    # The reactor is the multi-module project that this project belongs to, or the project itself.
    reactor = maven_project.find_reactor(pom, map(str, project_dir.parents), read_pom)
    # Maven writes its output into the source tree.
    copy_folder_source(WHOLE_DIRECTORY, Path(reactor.root_dir), work_dir / "project")
    # A module that has submodules builds them itself.
    builds_standalone = reactor.file == pom or maven_project.list_modules(pom, read_pom(pom))
    file = Path(pom if builds_standalone else reactor.file)
    module_options: list[str] = []
    if not builds_standalone:
        module_options = ["--projects", os.path.relpath(project_dir, file.parent), "--also-make"]
    goals = [
        "package",
        "dependency:copy-dependencies",
        "-DincludeScope=runtime",
        f"-DoutputDirectory={work_dir / 'copied'}",
    ]
    options = [
        f"-Dmaven.repo.local={repository}",
        *SKIP_TEST_OPTIONS,
        "--file",
        str(work_dir / "project" / file.relative_to(reactor.root_dir)),
    ]
    return [*OPTIONS, *options, *module_options, *goals]


# --- Provide the Maven version that a project's Maven Wrapper specifies
#
# This version is used if the host's Maven is older, because many projects refuse to build with an
# older one. The distribution is listed in maven.lock, so build steps can use it without network
# access.


def find_required_distribution(project_dir: Path, context: FetchContext, install_hint: str) -> str:
    """Return the path, in the Maven repository, of the distribution that the wrapper requires.

    Return an empty string if there is no wrapper or the host's Maven is recent enough.
    """
    candidates = (directory / PROPERTIES_FILE for directory in (project_dir, *project_dir.parents))
    file = next((path for path in candidates if is_visible_file(path)), None)
    if file is None:
        return ""
    required = DISTRIBUTION_URL.search(read_text(file, limit=LOCK_FILE_MAX))
    if required is None:
        return ""
    _, output = run_tool(
        ["mvn", "--version"], cwd=project_dir, environ=context.environ, install=install_hint
    )
    installed = INSTALLED_VERSION.search(output)
    if installed is None or parse_version(installed[1]) < parse_version(required["version"]):
        return required["path"]
    return ""


def unpack_distribution(repository: Path) -> Path | None:
    """Unpack the Maven distribution in a repository and put it first on the steps' PATH.

    Return the path of the `mvn` executable, or None if the repository contains no distribution.
    """
    archive = next(repository.glob("org/apache/maven/apache-maven/*/*-bin.zip"), None)
    if archive is None:
        return None
    unpack(archive, repository / UNPACK_DIR, name=archive.name)
    with translate_os_errors(repository):
        (repository / "start.sh").write_text(STARTUP_SCRIPT)
    return repository / UNPACK_DIR / "bin/mvn"
