"""Find the files and directories that an application writes in its code directory.

Packages are read-only, so these paths become symlinks into the service's data directory. If the
application ships initial content for them, it is copied to the data directory before the first
start.

The patterns below search source code whose path expressions have been evaluated (see
path_expressions.py). Each such path is enclosed in marker characters, which `MARKED_PATH` matches,
and `*` stands for any part of the path that is only known at run time.
"""

from __future__ import annotations

import posixpath
import re
from collections.abc import Collection, Iterable, Iterator
from itertools import takewhile
from pathlib import PurePosixPath

from msgspec import Struct

from builder.detect.application import TEST_PATH, Application
from builder.detect.docker_and_procfile import declared, hints
from builder.detect.path_expressions import MARKED_PATH, WORKING_DIR, evaluate_paths
from builder.plan.private_names import ExclusionReason, get_exclusion_reason

# Matches an evaluated path expression (see path_expressions.py) or a relative string literal.
PATH_ARGUMENT = (
    rf"""(?:{MARKED_PATH}|[fb]{{0,2}}["'`](?:\./)?((?![/.])[\w./ -]+)(?:[%{{$#][^"'`\n]*)?["'`])"""
)
# Captures a relative SQLite file, as in "data/app.db" or sqlite:///app.sqlite3.
DATABASE_FILE = re.compile(
    r"""(?:^|["'`]|sqlite:(?:///)?|file:)(?:\./|/(?=[\w-]+\.))?((?:[\w-]+/)*[\w-]+\.(?:db|sqlite3?))(?:["'`?]|$)""",
    re.MULTILINE,
)
# Patterns for code that creates or writes to a directory. P stands for a path in the examples.
DIRECTORY_WRITES = (
    # os.makedirs(P) or fs.mkdirSync(P)
    re.compile(
        rf"(?:makedirs|mkdir\w*|Mkdir|MkdirAll|create_dir_all|createDirector\w+|ensureDir(?:Sync)?)\(?\s*{PATH_ARGUMENT}"
    ),
    # multer({ dest: P }), which stores uploads
    re.compile(rf"multer\(\s*\{{\s*dest\s*:\s*{PATH_ARGUMENT}"),
    # Multer's `destination` callback.
    re.compile(rf"\bdestination\b[^\n]{{0,100}}\s*[^\n]{{0,100}}?\(\s*null\s*,\s*{PATH_ARGUMENT}"),
    # UPLOAD_FOLDER = P
    re.compile(
        rf"""(?:UPLOAD\w*|upload\w*|MEDIA_ROOT|SESSION_FILE_DIR|destination)["']?\]?\s*[:=]\s*{MARKED_PATH}"""
    ),
    # P.mkdir()
    re.compile(rf"{MARKED_PATH}\.mkdir"),
)
FILE_WRITES = (
    # fs.writeFile(P) or os.Create(P)
    re.compile(
        rf"""\b(?:writeFile|appendFile|outputFile|outputJson|writeJson|createWriteStream|ensureFile|WriteFile|file_put_contents|FileWriter|"""
        rf"""FileOutputStream|(?:\w*FileHandler)|TinyDB|JSONFile\w*|SQLite3|File\.write|PStore\.new|shelve\.open|os\.Create|File::create)(?:Sync)?\(\s*{PATH_ARGUMENT}"""
    ),
    # open(P, "w")
    re.compile(
        rf"""\bf?open(?:Sync)?\(\s*{PATH_ARGUMENT}[^,"'\n]{{0,50}},\s*(?:mode\s*=\s*)?["'](?:[wax]|r\+)"""
    ),
    # sqlite3.connect(P)
    re.compile(rf"\b(?:touch|connect|Database(?:Sync)?|Datastore|OpenFile)\(\s*{MARKED_PATH}"),
    # rename(source, P)
    re.compile(
        rf"\b(?:rename|copyFile|copy|copyfile|move|replace|move_uploaded_file)(?:Sync)?\([^;\n]{{0,150}}?,\s*{MARKED_PATH}"
    ),
    # P.write_text()
    re.compile(
        rf"""{MARKED_PATH}\.(?:write_text|write_bytes|touch|open\(\s*(?:mode\s*=\s*)?["'][wax])"""
    ),
)
SHELL_SAFE_NAME = re.compile(r"[\w.@+-]+")  # Matches names that need no shell quoting.
STATIC_ROOT_SETTING = re.compile(rf"""STATIC_ROOT["']?\]?\s*=\s*{MARKED_PATH}""")
DATA_FILE_NAME = re.compile(r".+\.(?:json|jsonl|ndjson|db|sqlite3?|csv|log|dat|pkl)")
DATA_DIRECTORY_NAME = re.compile(
    r"data|uploads?|storage|logs?|cache|db|database|sessions?|media|backups?|instance"
)
# Matches a name that suggests data, with an optional prefix or suffix, such as "user_uploads".
DATA_NAME = re.compile(
    rf"(?:\w+[_-])?(?:{DATA_DIRECTORY_NAME.pattern}|stor(?:e|age)|files|state)(?:[_-]\w+)?"
)
# Matches a .gitignore line that is a literal path rather than a pattern, such as "/data/*".
GITIGNORE_PATH = re.compile(
    r"^/?((?:[\w@+-][\w.@+-]*/)*[\w@+-][\w.@+-]*)(?:/\*{0,2})?[ \t]*$", re.MULTILINE
)
# Maps the file that identifies Laravel or Symfony to the directory for its caches and logs.
FRAMEWORK_DATA_DIRS = {"artisan": "storage", "bin/console": "var"}
# Directories that a build creates.
BUILD_OUTPUT_DIRS = frozenset(
    {"dist", "build", "out", "node_modules", "target", "coverage", "_site"}
)
GENERATED_DIRS = BUILD_OUTPUT_DIRS | {"static", "staticfiles", "public", "assets"}
DATABASE_SUFFIXES = (".db", ".sqlite", ".sqlite3")
TYPESCRIPT_SUFFIXES = (".ts", ".mts")
PROGRAM_FILE = (
    r".+\.(?:py|[cm]?[jt]sx?|rb|ru|php|go|rs|java|kt|c|cc|cpp|h|hpp|sh|html?|s?css|ejs|pug|hbs|j2|"
    r"jinja2?|twig|erb|vue|svelte|ico|svg|po)"
)
PROGRAM_FILE_NAME = re.compile(PROGRAM_FILE)
CONTENT_FILE_NAME = re.compile(r".+\.(?:svg|html?|ico)")
# Matches project files, which are written by development tools rather than at run time.
PROJECT_FILE = re.compile(
    rf"{PROGRAM_FILE}|.+\.(?:md|lock|toml)|(?:package|package-lock|tsconfig|composer)\.json"
)
TOOL_DIRS = ("scripts/", "tools/", "extra/")  # Directories that contain development tools.
# Matches build scripts such as vite.config.js, which only write files at build time.
BUILD_SCRIPT = re.compile(
    r"(?:.*/)?(?:(?:vite|vitest|webpack|rollup|rspack|rsbuild|esbuild|tsup|parcel|next|nuxt|astro|svelte|vue|postcss|tailwind|babel)"
    r"\.(?:config|common|base|dev|prod)[\w.-]*|(?:gulp|grunt)file[\w.-]*)\.[cm]?[jt]s",
    re.IGNORECASE,
)
# A shebang distinguishes a PHP command-line script from a web page.
PHP_SHEBANG = re.compile(r"#![^\n]*\bphp\b")
SETTINGS_DIRS = frozenset(
    {"config", "conf", "settings", "locales", "i18n", "fixtures", "migrations"}
)
# Captures each word of a command without its JavaScript extension: "dist/main" in dist/main.js.
JS_ENTRY_POINT = re.compile(r"(?:^|\s)(?:\./)?([\w-][\w./-]*?)(?:\.[cm]?js)?(?=\s|$)")


class DataPath(Struct, frozen=True, order=True):
    """A file or directory that the program writes, relative to the application.

    `is_directory` is true for a directory. `has_initial_content` is true if the application ships
    initial content for it. `variable` is the environment variable that tells the program its
    location. If there is no such variable, the path becomes a symlink.
    """

    path: str
    is_directory: bool = False
    has_initial_content: bool = False
    variable: str = ""


def find_written_paths(
    application: Application, command: str, *suffixes: str
) -> tuple[DataPath, ...]:
    """Return the paths that the program started by `command` writes in its code directory."""
    # Rails projects contain these directories with a .keep file in each.
    if application.has("config/application.rb"):
        return tuple(DataPath(name, is_directory=True) for name in ("log", "storage", "tmp"))
    # PHP runs a page in the directory of its script.
    index = next(
        (path for path in application.files if PurePosixPath(path).name == "index.php"), ""
    )
    working_dir = posixpath.dirname(index) if ".php" in suffixes else ""
    code = select_runtime_code(application, command, suffixes)
    evaluated_texts = evaluate_paths(code, working_dir=working_dir or ".").values()
    directories = {
        str(parent)
        for path in (*application.files, *code)
        for parent in PurePosixPath(path).parents
    }
    targets = collect_write_targets(application, command, evaluated_texts, directories, working_dir)
    entries = {
        choose_link(application, directories, path, is_directory=is_directory)
        for path, is_directory in targets
    }
    entries |= find_configurable_paths(application, code.values(), suffixes)
    return remove_nested_paths(entry for entry in entries if entry is not None)


def select_runtime_code(
    application: Application, command: str, suffixes: tuple[str, ...]
) -> dict[str, str]:
    """Return the source code that runs as part of the service, keyed by its runtime path."""
    return {
        get_runtime_path(path, application, command): text
        for path, text in application.iter_sources(*suffixes)
        if is_unminified(text)
        and not (path.startswith(TOOL_DIRS) or BUILD_SCRIPT.fullmatch(path))
        and not (PHP_SHEBANG.match(text) and path not in command)
    }


def collect_write_targets(
    application: Application,
    command: str,
    texts: Collection[str],
    directories: Collection[str],
    working_dir: str,
) -> list[tuple[str, bool]]:
    """Return (path, is_directory) for each path that any evidence shows to be written.

    `texts` is the source code with its path expressions evaluated. `directories` contains the
    application's existing directories.
    """
    targets: list[tuple[str, bool]] = []
    for text in texts:
        targets += find_write_targets(text, working_dir)
    targets += [(path, True) for file, path in FRAMEWORK_DATA_DIRS.items() if application.has(file)]
    targets += [(path, False) for path in find_database_files(application, texts)]
    for text in texts:
        targets += [(path, False) for path in guess_data_paths(application, directories, text)]
    targets += find_declared_data(application, texts)
    if "collectstatic" in command:  # Django's collectstatic writes to STATIC_ROOT.
        targets += [(path, True) for text in texts for path in STATIC_ROOT_SETTING.findall(text)]
    return targets


def find_configurable_paths(
    application: Application, texts: Iterable[str], suffixes: tuple[str, ...]
) -> set[DataPath]:
    """Return the data paths that the program takes from environment variables."""
    paths_by_variable = find_data_variables(application, *suffixes)
    code = "\n".join(texts)
    paths_by_variable |= {
        name: path
        for name, path in declared.find_volume_variables(application)
        if re.search(rf"\b{name}\b", code)
    }
    return {
        DataPath(path.rstrip("/"), is_directory=path.endswith("/"), variable=variable)
        for variable, path in paths_by_variable.items()
    }


def remove_nested_paths(entries: Iterable[DataPath]) -> tuple[DataPath, ...]:
    """Return one entry per path, in sorted order, omitting paths inside another entry."""
    # The sort order makes a directory take precedence over a file with the same path.
    by_path = {entry.path: entry for entry in sorted(entries)}
    return tuple(
        entry
        for entry in by_path.values()
        if not any(entry.path.startswith(f"{path}/") for path in by_path)
    )


def merge_observed_paths(
    application: Application, detected: Iterable[DataPath], observed_paths: Iterable[str]
) -> tuple[DataPath, ...]:
    """Merge the statically detected paths with those written during the trial run.

    Directories in `observed_paths` end with a slash. Project source files aren't treated as data.
    """
    existing = tuple(detected)
    observed = dict.fromkeys(
        build_data_entry(application, path) for path in observed_paths if is_data(application, path)
    )
    superseded = [
        entry
        for entry in existing
        if any(entry.path.startswith(f"{other.path}/") for other in observed)
    ]
    remaining = [entry for entry in existing if entry not in superseded]
    added = [
        entry
        for entry in observed
        if not any(f"{entry.path}/".startswith(f"{other.path}/") for other in remaining)
    ]
    return (*remaining, *added)


def is_data(application: Application, path: str) -> bool:
    """Return whether a written path is runtime data rather than a project file.

    New .php files count as data because PHP applications store their settings as code.
    """
    if PROJECT_FILE.fullmatch(posixpath.basename(path)) is None:
        return True
    return path.endswith(".php") and not application.has(path)


def build_data_entry(application: Application, path: str) -> DataPath:
    """Return the data entry for a path that was written during the trial run.

    If the parent directory contains only data, the entry covers that whole directory, because the
    program is likely to write other files there later.
    """
    name = path.rstrip("/")
    directory = posixpath.dirname(name)
    is_generated = any(part in GENERATED_DIRS for part in directory.split("/"))
    # A directory such as public/uploads holds data although the build generates its parent.
    is_eligible = not is_generated or DATA_DIRECTORY_NAME.fullmatch(posixpath.basename(directory))
    # An installer needs write access to the entire settings directory.
    is_settings_file = name.endswith(".php") and posixpath.basename(directory) in SETTINGS_DIRS
    if directory not in {"", ".."} and (
        is_settings_file or (is_eligible and has_only_data(application, directory))
    ):
        # Extend the entry to the outermost ancestor that also holds only data, such as storage/.
        data_ancestors = [
            str(ancestor)
            for ancestor in PurePosixPath(directory).parents
            if DATA_DIRECTORY_NAME.fullmatch(ancestor.name)
        ]
        highest = next(
            (
                ancestor
                for ancestor in reversed(data_ancestors)
                if has_only_data(application, ancestor)
            ),
            directory,
        )
        return DataPath(highest, is_directory=True, has_initial_content=True)
    return DataPath(name, is_directory=path.endswith("/"))


def is_unminified(text: str) -> bool:
    """Return whether the code isn't minified, judging by its average line length."""
    # Allow 300 characters per line. The ten extra lines keep short files from being misjudged.
    return len(text) < 300 * (text.count("\n") + 10)


def get_runtime_path(path: str, application: Application, command: str) -> str:
    """Return the path from which a source file's code runs.

    TypeScript runs from the compiler's output directory, which is inferred from the start command.
    For example, with `node dist/main.js` and a file src/main.ts, src/db.ts becomes dist/db.ts.
    """
    if not path.endswith(TYPESCRIPT_SUFFIXES):
        return path
    for entry_point in JS_ENTRY_POINT.findall(command):
        for source in application.files:
            directory = posixpath.dirname(source)
            if (
                source.endswith(TYPESCRIPT_SUFFIXES)
                and PurePosixPath(source).stem == posixpath.basename(entry_point)
                and path.startswith(directory)
            ):
                return posixpath.join(
                    posixpath.dirname(entry_point), path.removeprefix(directory).lstrip("/")
                )
    return path


def find_write_targets(text: str, working_dir: str) -> Iterator[tuple[str, bool]]:
    """Yield (path, is_directory) for each path that the code creates or modifies."""
    for patterns, is_directory in ((DIRECTORY_WRITES, True), (FILE_WRITES, False)):
        for pattern in patterns:
            for match in pattern.finditer(text):
                # Group 1 is an evaluated path. PATH_ARGUMENT adds group 2 for a string literal.
                if match[1] is None:
                    target = posixpath.join(working_dir, match[2] or "")
                else:
                    target = match[1].removeprefix(f"{WORKING_DIR}/")
                yield target, is_directory or target.endswith("/")


def find_database_files(application: Application, texts: Iterable[str]) -> Iterator[str]:
    """Yield the database files named in the source code and the example .env file."""
    _, example = hints.read_env_example(application)
    example_text = "\n".join(example.values.values())
    relative = [path for text in (*texts, example_text) for path in DATABASE_FILE.findall(text)]
    yield from relative
    if relative and application.search(re.compile(r"SQLALCHEMY_DATABASE_URI"), ".py"):
        # Flask-SQLAlchemy resolves relative paths against the instance directory.
        yield "instance/data.db"


def guess_data_paths(
    application: Application, directories: Collection[str], text: str
) -> Iterator[str]:
    """Yield computed paths that look like data that the program has to create itself."""
    for path in re.findall(MARKED_PATH, text):
        parsed = PurePosixPath(path)
        if path.startswith(WORKING_DIR) or not GENERATED_DIRS.isdisjoint(parsed.parts):
            continue
        if DATA_FILE_NAME.fullmatch(parsed.name) and (
            parsed.name.endswith(DATABASE_SUFFIXES) or not application.has(path)
        ):
            yield path
        elif DATA_DIRECTORY_NAME.fullmatch(parsed.name) and path not in directories:
            yield f"{path}/*"  # A file with an unknown name in this directory.


def find_declared_data(
    application: Application, texts: Iterable[str]
) -> Iterator[tuple[str, bool]]:
    """Yield (path, is_directory) for each path that the project itself marks as data.

    These are the container volumes, and the entries in .gitignore that the code refers to.
    """
    workdir = declared.read_workdir(application)
    for volume in declared.find_volumes(application):
        if not workdir or not volume.startswith(f"{workdir}/"):
            continue
        # Skip volumes such as node_modules that are left out of packages for another reason.
        reason = get_exclusion_reason(PurePosixPath(volume).parts[1:])
        if reason in {None, ExclusionReason.DATABASE}:
            yield volume.removeprefix(f"{workdir}/"), not PurePosixPath(volume).suffix
    code = "\n".join(texts)
    for path in GITIGNORE_PATH.findall(application.texts.get(".gitignore", "")):
        name = posixpath.basename(path)
        is_data = DATA_NAME.fullmatch(name) or DATA_FILE_NAME.fullmatch(name)
        if TEST_PATH.match(f"{path}/"):
            continue
        if (
            is_data
            and GENERATED_DIRS.isdisjoint(path.split("/"))
            # The name must be in a string or in an evaluated path, which \x01 and \x02 enclose.
            and re.search(rf"""["'`/\x01]{re.escape(name)}["'`/\x02?]""", code)
        ):
            yield path, not DATA_FILE_NAME.fullmatch(name)


def choose_link(
    application: Application, directories: Collection[str], path: str, *, is_directory: bool
) -> DataPath | None:
    """Return the entry that must become a symlink for the program to write to a path.

    Return None if there is no suitable entry, for example because the directory also contains code.
    `directories` contains the application's existing directories. In `path`, `*` stands for a part
    that is only known at run time.
    """
    parts = PurePosixPath(posixpath.normpath(path)).parts
    literal_parts = list(takewhile(lambda part: "*" not in part, parts))
    is_directory = is_directory or len(literal_parts) < len(parts)
    if (
        not literal_parts
        or not SHELL_SAFE_NAME.fullmatch("".join(literal_parts))
        or literal_parts[0] == ".."
        or literal_parts[0] in BUILD_OUTPUT_DIRS - set(directories)
    ):
        return None
    # Prefer the outermost directory that doesn't exist yet or that holds only data.
    directory_parts = literal_parts if is_directory else literal_parts[:-1]
    for depth, name in enumerate(directory_parts, start=1):
        candidate = "/".join(directory_parts[:depth])
        is_innermost = depth == len(directory_parts)
        if candidate not in directories:
            is_written_directory = is_directory and is_innermost
            if name in GENERATED_DIRS and not is_written_directory:
                continue  # The build regenerates this directory for every release.
            return DataPath(candidate, is_directory=True)
        may_be_linked = is_innermost or DATA_DIRECTORY_NAME.fullmatch(name)
        if may_be_linked and has_only_data(application, candidate):
            return DataPath(candidate, is_directory=True, has_initial_content=True)
    # No directory qualifies, so link the file itself.
    candidate = "/".join(literal_parts)
    if is_directory or PROJECT_FILE.fullmatch(literal_parts[-1]):
        return None
    return DataPath(candidate, has_initial_content=application.has(candidate))


def has_only_data(application: Application, directory: str) -> bool:
    """Return whether a directory has files, and none of them is code or a settings file."""
    # In a data directory, images and HTML files are content rather than code.
    is_for_data = DATA_DIRECTORY_NAME.fullmatch(posixpath.basename(directory))
    contents = [
        path
        for path in application.files
        if path.startswith(f"{directory}/")
        and not (is_for_data and CONTENT_FILE_NAME.fullmatch(path))
    ]
    return (
        bool(contents)
        and SETTINGS_DIRS.isdisjoint(PurePosixPath(directory).parts)
        and not any(map(PROGRAM_FILE_NAME.fullmatch, contents))
    )


# Captures the variable and its default in code such as `os.getenv("DATA_DIR", "/data")`.
DATA_VARIABLE = re.compile(
    r"""(?i:env(?:iron)?)(?:(?:\.|::)[a-z_]+!?)*[.(\[]?\s*["'`]?((?:[A-Z0-9]+_)*(?:DATA|DB|DATABASE|SQLITE|STORAGE|UPLOADS?)_(?:[A-Z0-9]+_)*"""
    r"""(?:DIR|DIRECTORY|FOLDER|PATH|FILE|LOCATION))\b[^\n;]{0,120}?["'`]([\w.-]*/[\w./-]*|[\w-]+\.(?:db|sqlite3?|json))["'`]"""
)
DIRECTORY_VARIABLE = re.compile(r".*_(DIR|DIRECTORY|FOLDER)")
# Matches the default "." after a variable's name, to which the code then appends something.
WORKING_DIR_DEFAULT = re.compile(r"""["'`]?\)?\s*(,|\|\||\?\?|or)\s*["'`]\.?["'`]\)*\s*[,/+]""")


def find_data_variables(application: Application, *suffixes: str) -> dict[str, str]:
    """Map data location variables, such as DATA_DIR, to the base names of their defaults.

    Directory names end with a slash. The defaults point to a container path or to the code
    directory, where a service can't write.
    """
    variables: dict[str, str] = {}
    for usage in application.search_all(DATA_VARIABLE, *suffixes):
        variable, default_path = usage.match.groups()
        default = PurePosixPath(default_path)
        is_directory = DIRECTORY_VARIABLE.fullmatch(variable) or WORKING_DIR_DEFAULT.match(
            usage.match.string, usage.match.end(1)
        )
        if is_directory and default.suffix:  # This names a file inside the variable's directory.
            variables.setdefault(variable, "data/")
        elif (
            default.name
            and not default.is_relative_to("/dev")
            and not application.has(str(default))
        ):
            variables.setdefault(variable, default.name if default.suffix else f"{default.name}/")
    return variables
