"""Fetch the packages in package-lock.json or npm-shrinkwrap.json with `npm ci`.

npm stores the packages in a cache and verifies their hashes. Package scripts do not run until the
build step. Packages for other platforms are skipped.
"""

from __future__ import annotations

import base64
import binascii
import json
import os
import re
import shutil
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any, Final

from msgspec import Struct

from builder.execution.cross_compilation.core import toolchain
from builder.source import npm
from builder.source.file_copy import copy_file
from builder.source.lock_files.client import (
    PackageManager,
    copy_files,
    find_previous_fetches,
    run_package_manager,
)
from builder.source.lock_files.locked import LockFetch
from builder.source.scheme import FetchContext
from hart.target import host_target
from steadlib.errors import NotFoundError, PlanError
from steadlib.files import is_visible_file, read_text, translate_os_errors
from steadlib.limits import LOCK_FILE_MAX

NPM: Final = PackageManager(
    install_hint=npm.INSTALL_HINT,
    checksum_mismatch=re.compile("EINTEGRITY"),
    lock_outdated=re.compile("EUSAGE|in sync|Missing: "),
    relock_command="npm install --package-lock-only",
)
CONTENT_CACHE_DIR: Final = "_cacache/content-v2"
OPTIONS: Final = (
    "--ignore-scripts",
    "--no-audit",
    "--no-fund",
    "--no-update-notifier",
    "--no-progress",
    "--loglevel",
    "error",
)
# Fetch all dependency types, even if the user's npm configuration omits some.
INCLUDE_ALL_OPTIONS: Final = ("--include=dev", "--include=optional", "--include=peer")
# The values are in milliseconds. With its defaults, npm takes minutes to fail without a network.
RETRY_OPTIONS: Final = ("--fetch-retry-mintimeout", "1000", "--fetch-retry-maxtimeout", "5000")
# Bash runs this script at the start of a build step. It gives npm a writable copy of the cache.
COPY_CACHE_SCRIPT: Final = """\
# bash reads this at the start of a step: npm writes to its cache when it looks up a package whose address is not in the lock file
[ -e "$HOME/.npm" ] || cp -rL "$npm_config_cache" "$HOME/.npm"
npm_config_cache="$HOME/.npm"
unset BASH_ENV
"""  # noqa: E501
INSTALL_SCRIPTS: Final = {
    "preinstall",
    "install",
    "postinstall",
    "prepublish",
    "preprepare",
    "prepare",
    "postprepare",
}
# Matches settings in the application's .npmrc that omit dependencies.
OMIT_SETTING: Final = re.compile(r"^\s*(?:omit|only|production)\b", re.MULTILINE)
NODE_MODULES: Final = "node_modules"
SAVED_LOCK_FILE: Final = "lock.json"
# This file lists the directories of development-only packages.
DEV_PACKAGES_FILE: Final = "development.txt"
# The fetch saves its node_modules directory so that `npm ci` in a build step can copy it, which
# takes a tenth of the time of an installation. This shortcut is used only if npm would do nothing
# more than that: `save_node_modules` checks that there are no install scripts, and this wrapper
# around `npm` checks that the step passes no options that change the result.
#
# In a build step, `$npm_config_cache` is `LockFetch.output_dir`, so `$npm_installed` is
# `LockFetch.install_dir`. The script is an f-string, in which Bash's own braces are doubled.
NPM_WRAPPER_SCRIPT: Final = f"""\
# Bash reads this at the start of a step.
npm_installed="$npm_config_cache/.installed"
npm() {{
  # The shortcut is named after npm's subcommand. An unknown argument rules it out.
  local shortcut="${{1-}}" argument
  for argument in "${{@:2}}"; do
    case "$shortcut $argument" in
      # These options do not change the result of any subcommand.
      *" --no-audit" | *" --no-fund" | *" --no-progress" | *" --offline" | *" --prefer-offline") ;;
      "prune --omit=dev") ;;
      *) shortcut=none ;;
    esac
  done
  if [ "$shortcut" = ci ] && [ "${{NODE_ENV-}}" != production ] &&
    cmp -s package-lock.json "$npm_installed/{SAVED_LOCK_FILE}"
  then
    # The lock file has not changed since the fetch, so copy the saved packages.
    rm -rf node_modules && cp -R "$npm_installed/node_modules" .
  elif [ "$shortcut" = prune ] && [[ " $* " = *" --omit=dev "* ]] &&
    cmp -s "$npm_installed/node_modules/.package-lock.json" node_modules/.package-lock.json
  then
    # The installed packages are still the saved ones, so delete those that are only for
    # development, npm's outdated list of packages, and the links that are now broken.
    xargs -r -d '\\n' rm -rf <"$npm_installed/{DEV_PACKAGES_FILE}" &&
      rm -f node_modules/.package-lock.json
    if [ -d node_modules/.bin ]; then
      find node_modules/.bin -xtype l -delete
    fi
  else
    command npm "$@"
  fi
}}
"""


class Entry(Struct, frozen=True):
    """A package in an npm lock file.

    `location` is the package's directory, and `resolved` is where npm gets it from, such as a URL.
    `integrity` is its hash, or empty if the package is a directory of the application itself.
    """

    name: str
    location: str
    resolved: str
    integrity: str


def inputs(file: Path, context: FetchContext) -> list[bytes]:
    """Return the values that make up the cache key of the fetched packages."""
    with translate_os_errors(file.parent):
        return [
            str(context.target).encode(),
            render_npmrc(context),
            *(path.read_bytes() for path in find_manifests(file, read_lock_entries(file))),
        ]


def render_npmrc(context: FetchContext) -> bytes:
    """Return the contents of the npmrc file for build steps.

    The file points to the local Node.js headers, which packages with native code would otherwise
    download.
    """
    node = shutil.which("node", path=context.environ.get("PATH"))
    if not node:
        return b""
    node_prefix = Path(node).resolve().parent.parent  # The executable is PREFIX/bin/node.
    if not (node_prefix / "include/node/node.h").is_file():
        return b""
    return f"nodedir={node_prefix}\n".encode()


def read_lock_entries(file: Path) -> list[Entry]:
    """Return the packages and local directories that a lock file lists."""
    text = read_text(file, limit=LOCK_FILE_MAX)
    try:
        data = json.loads(text)
        packages = (
            iter_v1_packages(data, prefix="")
            if data["lockfileVersion"] == 1
            else data["packages"].items()
        )
        # The empty location is the application itself. Links and bundled packages need no download.
        return [
            parse_entry(location, package)
            for location, package in packages
            if location
            and not (package.get("link") or package.get("inBundle") or package.get("bundled"))
        ]
    except (ValueError, AttributeError, TypeError, KeyError) as error:
        raise PlanError(
            f"lock file {file.name}", f"cannot be read: {error}", next=NPM.relock_command
        ) from error


def iter_v1_packages(
    data: Mapping[str, Any], prefix: str
) -> Iterator[tuple[str, Mapping[str, Any]]]:
    """Yield the packages of a version 1 lock file (npm 5 and 6), which nests dependencies."""
    for name, package in data.get("dependencies", {}).items():
        location = f"{prefix}node_modules/{name}"
        version = str(package.get("version", ""))
        # A version with a colon, such as "file:../lib" or "github:user/repo", is a location.
        defaults = {"resolved": version} if ":" in version else {}
        yield location, defaults | package
        yield from iter_v1_packages(package, f"{location}/")


def parse_entry(location: str, package: Mapping[str, object]) -> Entry:
    return Entry(
        name=location.rpartition("node_modules/")[2],
        location=location,
        resolved=str(package.get("resolved", "")),
        integrity=str(package.get("integrity", "")),
    )


def find_manifests(file: Path, lock_entries: list[Entry]) -> list[Path]:
    """Return the files that `npm ci` reads.

    These are the lock file, .npmrc, the package.json of each local package, and local package
    archives.
    """
    directories = [
        file.parent,
        *(
            file.parent / entry.location
            for entry in lock_entries
            if "node_modules/" not in entry.location
        ),
    ]
    archives = [
        file.parent / entry.resolved.removeprefix("file:")
        for entry in lock_entries
        if entry.resolved.startswith("file:")
    ]
    if not (file.parent / "package.json").is_file():
        raise NotFoundError(
            f"package.json in {file.parent}",
            "does not exist, but npm requires it next to the lock file",
            next="npm init",
        )
    candidates = [
        file,
        file.parent / ".npmrc",
        *(directory / "package.json" for directory in directories),
        *archives,
    ]
    return [
        path
        for path in dict.fromkeys(Path(os.path.normpath(path)) for path in candidates)
        if path.is_file()
    ]


def require_hashes(name: str, lock_entries: list[Entry]) -> None:
    """Raise PlanError if any packages have no hash. The error lists all of them."""
    packages = [
        entry
        for entry in lock_entries
        if "node_modules/" in entry.location and not entry.resolved.startswith("file:")
    ]
    if git_packages := sorted(
        {entry.name for entry in packages if entry.resolved.startswith(("git", "github:"))}
    ):
        cause = f"has packages from git, which npm cannot verify: {', '.join(git_packages)}"
        raise PlanError(
            f"lock file {name}",
            cause,
            next="publish them to your registry, or copy their code into the application",
        )
    if unhashed := sorted({entry.name for entry in packages if not entry.integrity}):
        cause = f"has no hash for {len(unhashed)} packages: {', '.join(unhashed)}"
        raise PlanError(
            f"lock file {name}", cause, next="rm -r node_modules && npm install", packages=unhashed
        )


def fetch(lock: LockFetch) -> None:
    """Download all locked packages into an npm cache."""
    lock_entries = read_lock_entries(lock.lock_file)
    require_hashes(lock.lock_file.name, lock_entries)
    copy_cached_packages(lock, lock_entries)
    app_copy = copy_files(
        find_manifests(lock.lock_file, lock_entries), lock.app_dir, lock.work_dir / "application"
    )
    variables = {
        "npm_config_cache": str(lock.output_dir),
        "npm_config_logs_max": "0",
        **toolchain.build_npm_variables(lock.context.target, host_target()),
    }
    run_package_manager(
        NPM,
        lock,
        ["npm", "ci", *OPTIONS, *INCLUDE_ALL_OPTIONS, *RETRY_OPTIONS],
        cwd=app_copy,
        variables=variables,
    )
    with translate_os_errors(lock.output_dir):
        (lock.output_dir / "npmrc").write_bytes(render_npmrc(lock.context))
        start_script = NPM_WRAPPER_SCRIPT if save_node_modules(app_copy, lock) else ""
        # npm writes to its cache when it looks up a package whose URL the lock file omits.
        if any(not entry.resolved for entry in lock_entries if entry.integrity):
            start_script += COPY_CACHE_SCRIPT
        if start_script:
            (lock.output_dir / "start.sh").write_text(start_script)


def copy_cached_packages(lock: LockFetch, lock_entries: list[Entry]) -> None:
    """Copy packages from the user's npm cache and from previous fetches.

    npm verifies the copies just as it verifies downloads.
    """
    environ = lock.context.environ
    home = environ.get("HOME", "/nonexistent")
    user_cache = environ.get("npm_config_cache") or Path(home, ".npm")
    caches = [Path(user_cache, CONTENT_CACHE_DIR), *find_previous_fetches(lock, CONTENT_CACHE_DIR)]
    content_paths = {
        content for entry in lock_entries for content in iter_content_paths(entry.integrity)
    }
    for content_path in content_paths:
        candidates = (cache / content_path for cache in caches)
        source = next((path for path in candidates if is_visible_file(path)), None)
        if source is not None:
            destination = lock.output_dir / CONTENT_CACHE_DIR / content_path
            with translate_os_errors(source):
                destination.parent.mkdir(parents=True, exist_ok=True)
                copy_file(source, destination)


def iter_content_paths(integrity: str) -> Iterator[str]:
    """Yield the path in npm's content cache for each hash in an `integrity` value."""
    for hash_text in integrity.split():
        algorithm, _, value = hash_text.partition("-")
        try:
            digest = base64.b64decode(value.partition("?")[0], validate=True).hex()
        except binascii.Error:
            continue
        if digest and algorithm.isalnum():
            yield f"{algorithm}/{digest[:2]}/{digest[2:4]}/{digest[4:]}"


def save_node_modules(app_dir: Path, lock: LockFetch) -> bool:
    """Save the node_modules directory that npm installed, for NPM_WRAPPER_SCRIPT to copy.

    Return False if the directory cannot be reused, so that a build step has to install the packages
    itself.
    """
    data = json.loads(read_text(lock.lock_file, limit=LOCK_FILE_MAX))
    packages: dict[str, dict[str, object]] = {
        location: package for location, package in data.get("packages", {}).items() if location
    }
    manifest = json.loads(read_text(app_dir / "package.json", limit=LOCK_FILE_MAX))
    if lock.lock_file.name != "package-lock.json" or not packages:
        return False
    scripts = manifest.get("scripts") or {}
    if INSTALL_SCRIPTS & scripts.keys():
        return False
    if any(
        package.get("link") or not location.startswith(f"{NODE_MODULES}/")
        for location, package in packages.items()
    ):
        return False  # Some packages are directories of the application.
    if any(
        package.get("hasInstallScript") and (app_dir / location).is_dir()
        for location, package in packages.items()
    ):
        return False
    if not (app_dir / NODE_MODULES / ".package-lock.json").is_file():
        return False  # Either nothing was installed, or npm is older than version 7.
    npmrc = app_dir / ".npmrc"
    if npmrc.is_file() and OMIT_SETTING.search(read_text(npmrc, limit=LOCK_FILE_MAX)):
        return False  # The saved directory would contain packages that the application omits.
    with translate_os_errors(lock.install_dir):
        lock.install_dir.mkdir()
        (app_dir / NODE_MODULES).rename(lock.install_dir / NODE_MODULES)
        shutil.copyfile(lock.lock_file, lock.install_dir / SAVED_LOCK_FILE)
        dev_packages = sorted(
            location for location, package in packages.items() if package.get("dev")
        )
        (lock.install_dir / DEV_PACKAGES_FILE).write_text(
            "".join(f"{location}\n" for location in dev_packages)
        )
    return True
