"""Generate the shell code that seeds a service's data directory before it starts.

Packages are read-only, so each path that the program writes (`[service] data` in the plan) is a
symlink into the data directory. The package stores the initial contents of these paths under
`INITIAL_DATA_DIR`. Existing data is never replaced, so it survives both new releases and rollbacks.

An earlier release may have declared only part of a directory as data, such as app/db/notes.db. If a
later release declares all of app/db/, that directory already exists but lacks the other initial
files. They are then added once, which is recorded under `.first` in the data directory.

Names in the data directory omit the `app/` prefix, under which most packages keep their
application.

A service that has its own data refuses to start if the symlinks point to another service's data.
"""

from __future__ import annotations

import posixpath
import re
import shlex
from collections.abc import Collection, Iterable
from typing import Final

from steadlib.errors import PlanError

INITIAL_DATA_DIR: Final = "first_data"
# Whichever of these hooks runs first seeds the data.
SEEDING_HOOKS: Final = ("init", "release", "run")
# Matches a relative path, such as "app/uploads/", that has no "." or ".." components and is outside
# the directories that Stead manages in a package.
VALID_DATA_PATH: Final = re.compile(
    r"(?!(?:hooks|config|config_install|first_data)(?:/|$))(?:(?!\.\.?/)[\w@+.-]+/)*(?!\.\.?/?$)[\w@+.-]+/?"
)
# Matches the shebang of a Bourne-style shell, and the `exec 2>&1` of a generated run hook.
SHELL_SHEBANG: Final = re.compile(
    r"#!\s*(?:/usr)?/bin/(?:env\s+)?(?:ba|da|a|k)?sh\b[^\n]*\n(?:exec 2>&1\n)?"
)
# For each data path, the script below does three things:
# 1. It fails if the service has its own data but the package's symlink points somewhere else.
# 2. If the symlink's target doesn't exist yet, it copies the initial data or creates the directory.
# 3. Once per directory, it adds the initial files that are missing, unless most are present.
# The script's first %s is the list of data paths, and the other four are `INITIAL_DATA_DIR`.
#
# Its variables are:
# - `link`: the symlink in the package, and `to`: the target of that symlink.
# - `own`: the corresponding path in this service's data directory.
# - `known`: the marker directory that records that step 3 is done.
# - `has`: the number of initial files that are present. The missing ones are collected in "$@".
SEED_SCRIPT: Final = """\
(cd {{sh pkg.path}} && for path in %s; do
  link=${path%%/} && name=${link#app/} && own={{sh pkg.svc_data_path}}/$name && to=$(readlink "$link") || exit 1
  if [ -e "$own" ] && ! [ "$own" -ef "$to" ]; then echo "$link leads to $to, and the data is in $own"; exit 1; fi
  [ -e "$to" ] || [ -L "$to" ] || { mkdir -p "${to%%/*}" && if [ -e "%s/$name" ]; then
    new=${to%%/*}/.new && rm -rf "$new" && cp -R "%s/$name" "$new" && chmod -R u+w "$new" && mv "$new" "$to"
  elif [ "$link" != "$path" ]; then mkdir "$to"; fi; } || exit 1
  known={{sh pkg.svc_data_path}}/.first/$name
  if [ -d "%s/$name" ] && [ -d "$to" ] && ! [ -e "$known" ]; then
    cd "%s/$name" && set -- && has=0 || exit 1
    for file in * .[!.]*; do if [ -e "$to/$file" ]; then has=$((has + 1)); elif [ -e "$file" ]; then set -- "$@" "$file"; fi; done
    [ $has -gt $# ] || [ $# = 0 ] || { cp -R -- "$@" "$to/" && cd "$to" && chmod -R u+w -- "$@"; } || exit 1
    mkdir -p "$known" && cd {{sh pkg.path}} || exit 1
  fi
done) || exit 1
"""  # noqa: E501


def get_data_name(path: str) -> str:
    """Convert a path in the package to its name in the data directory."""
    return path.rstrip("/").removeprefix("app/")


def prepend_data_setup(hook: str, text: str, data_paths: Collection[str]) -> str:
    """Prepend the seeding code to a hook, or raise PlanError if it isn't a shell script."""
    if not data_paths or hook not in SEEDING_HOOKS:
        return text
    shebang = SHELL_SHEBANG.match(text)
    if shebang is None and text.startswith("#!"):
        raise PlanError(
            f"hooks/{hook}",
            "must be a shell script when [service] data is set",
            next=f"rewrite hooks/{hook} as an sh script",
        )
    head = shebang[0] if shebang else ""
    quoted_paths = " ".join(map(shlex.quote, data_paths))
    script = SEED_SCRIPT % (quoted_paths, *[INITIAL_DATA_DIR] * 4)
    return head + script + text.removeprefix(head)


def find_overlapping_path(data_paths: Iterable[str]) -> str | None:
    """Return a data path that is duplicated or nested inside another, or None."""
    names = sorted(posixpath.normpath(get_data_name(path)) for path in data_paths)
    for name in names:
        if any(name.startswith(f"{other}/") for other in names):
            return name
    return next((name for name in names if names.count(name) > 1), None)
