"""Detect programs that are built with CMake, Autotools or a Makefile.

The project's install target is used if it has one. If none of the programs is a server, the package
has no service.
"""

from __future__ import annotations

import re
from pathlib import PurePosixPath

from msgspec.structs import replace

from builder.detect import compiled_program, toolchains
from builder.detect.application import Application, Detected, StartCommand
from builder.detect.choice import choose_program
from builder.detect.release import adapt_release_command

SUFFIXES = (".c", ".cc", ".cpp", ".cxx", ".h", ".hpp")
# Captures "server" in a Makefile variable such as `TARGET = server` or `BIN := server`.
TARGET_VARIABLE = re.compile(
    r"^(?:TARGET|PROG(?:RAM)?|BIN(?:ARY)?|NAME|EXEC?(?:UTABLE)?|APP|OUT(?:PUT)?)\s*[:?]?=\s*(\S+)\s*$",
    re.MULTILINE,
)
# Matches a rule such as `all: server`, and captures its target and its prerequisites.
MAKE_RULE = re.compile(r"^([\w./-]+)\s*:(?!=)([^=\n]*)$", re.MULTILINE)


def detect_cmake(application: Application) -> Detected | None:
    """Detect a CMake project, or return None if no top-level CMakeLists.txt defines one."""
    file = "CMakeLists.txt"
    text = re.sub(
        r"#.*", "", "\n".join(application.text(path) for path in application.find_by_name(file))
    )
    # For example, `project(server VERSION 1.2)`.
    project = re.search(
        r"(?i)\bproject\(\s*(?P<name>[\w.-]+)(?:[^)]*?\bVERSION\s+(?P<version>[\w.]+))?", text
    )
    if not application.has(file) or project is None:
        return None
    names = [
        project["name"] if name.startswith("$") else name
        for name in re.findall(r"(?i)add_executable\(\s*(\$\{PROJECT_NAME\}|[\w.-]+)", text)
    ]
    names = [
        name for name in dict.fromkeys(names) if not re.search(r"(?i)test|bench|example", name)
    ]
    has_install_target = re.search(r"(?i)\binstall\(\s*TARGETS", text) is not None
    start = compiled_program.infer_start(application, *SUFFIXES) if names else None
    name = ""
    if start:
        preferred = (project["name"], application.name)
        name = choose_program(application, names, noun="programs", preferred=preferred)
    if has_install_target:
        install_step = 'DESTDIR="$destdir" cmake --install build'
    else:
        install_step = (
            f"""cp "$(find build -name {name} -type f -perm -u+x | head -n 1)" "$out/bin/$name\""""
        )
    detected = Detected(
        kind="CMake project",
        toolchain=toolchains.choose_for_c(application, "cmake"),
        file=file,
        version=project["version"] or "",
        build=(
            'cmake -S . -B build -DCMAKE_BUILD_TYPE=Release -DCMAKE_INSTALL_PREFIX="$prefix"',
            'cmake --build build --parallel "$jobs"',
        ),
        install=(install_step,),
        start=start,
        tool_caches=("build",),
    )
    return complete(application, detected, name, keeps_name=has_install_target)


def detect_autotools(application: Application) -> Detected | None:
    """Detect an Autotools project, or return None without configure or configure.ac."""
    file = application.find_first("configure.ac", "configure.in", "configure")
    if file is None:
        return None
    # For example, `AC_INIT([server], [1.2])`.
    init = re.search(r"AC_INIT\(\s*\[?([\w .-]+?)\]?\s*,\s*\[?([\w.-]+)\]?", application.text(file))
    project_name, version = init.groups() if init else ("", "")
    makefiles = "\n".join(
        application.text(path) for path in application.find_by_name("Makefile.am")
    )
    names = [
        name
        for line in re.findall(r"(?m)^s?bin_PROGRAMS\s*\+?=\s*(.*)$", makefiles)
        for name in line.split()
    ]
    start = compiled_program.infer_start(application, *SUFFIXES) if names else None
    name = ""
    if start:
        preferred = (project_name, application.name)
        name = choose_program(application, names, noun="programs", preferred=preferred)
    build_steps = ['./configure --prefix="$prefix"', 'make -j"$jobs"']
    generators: tuple[str, ...] = ()
    if not application.has("configure"):
        generators = ("autoconf", "automake", "libtool")
        build_steps.insert(0, "autoreconf --force --install")
    detected = Detected(
        kind="autotools project",
        toolchain=toolchains.choose_for_c(application, *generators),
        file=file,
        version=version,
        build=tuple(build_steps),
        install=('make install DESTDIR="$destdir"',),
        start=start,
    )
    return complete(application, detected, name, keeps_name=True)


def detect_make(application: Application) -> Detected | None:
    """Detect a Makefile project, or return None if no Makefile builds C or C++ code."""
    file = application.find_first("GNUmakefile", "Makefile", "makefile")
    if file is None or not any(True for _ in application.iter_sources(*SUFFIXES)):
        return None
    text = application.text(file)
    rules = {
        target: prerequisites
        for target, prerequisites in MAKE_RULE.findall(text)
        if not target.startswith(".")
    }
    has_install_target = "install" in rules and "DESTDIR" in text
    executable = find_linked_program(application, text, rules)
    start = compiled_program.infer_start(application, *SUFFIXES) if executable else None
    name = PurePosixPath(executable).name
    if has_install_target:
        install_step = 'make install DESTDIR="$destdir" PREFIX="$prefix" prefix="$prefix"'
    else:
        install_step = f'cp {executable} "$out/bin/$name"'
    detected = Detected(
        kind="Makefile project",
        toolchain=toolchains.choose_for_c(application),
        file=file,
        build=('make -j"$jobs"',),
        install=(install_step,),
        start=start,
    )
    return complete(application, detected, name, keeps_name=has_install_target)


def find_linked_program(application: Application, text: str, rules: dict[str, str]) -> str:
    """Return the path of the executable that the Makefile links."""
    variables = dict(re.findall(r"(?m)^(\w+)\s*[:?]?=\s*(.*?)\s*$", text))

    def expand(word: str) -> str:
        """Replace $(NAME) and ${NAME} with the values of the Makefile's variables."""
        return re.sub(r"\$[({](\w+)[)}]", lambda reference: variables.get(reference[1], ""), word)

    if match := TARGET_VARIABLE.search(text):
        return expand(match[1])
    # Look for a recipe such as `cc -o server main.c` whose output is neither $@ nor an object file.
    if match := re.search(r"(?m)^\t.*\s-o\s+(?!\$@)([\w./$(){}-]+)(?<!\.o)(?:\s|$)", text):
        return expand(match[1])
    first_target = next(iter(rules), "")
    targets = expand(rules["all"]).split() if "all" in rules else [expand(first_target)]
    targets = [name for name in targets if not name.endswith((".o", ".a", ".so"))]
    if not targets:
        return ""
    return choose_program(application, targets, noun="programs", preferred=(application.name,))


def complete(
    application: Application, detected: Detected, name: str, *, keeps_name: bool
) -> Detected:
    """Add the common settings. Unless `keeps_name`, the program gets the package's name."""
    start, release = detected.start, adapt_release_command(application, (name, application.name))
    if keeps_name:
        start, release = fill_program_name(start, name), fill_program_name(release, name)
    detected = replace(detected, start=start, pre_start_command=release)
    return compiled_program.add_source_settings(application, detected, *SUFFIXES)


def fill_program_name(start: StartCommand | None, name: str) -> StartCommand | None:
    """Replace {name} in a command with the name under which the program is installed."""
    return replace(start, command=start.command.replace("{name}", name)) if start else None
