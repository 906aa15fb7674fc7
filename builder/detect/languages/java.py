"""Detect Java applications that are built with Maven or Gradle.

Both executable JARs, such as those of Spring Boot, and plain main classes are supported.
"""

from __future__ import annotations

import posixpath
import re
import shlex
from pathlib import PurePosixPath
from typing import NamedTuple

from builder.detect import compiled_program, toolchains, workspace
from builder.detect.application import (
    Application,
    Detected,
    Finding,
    Port,
    StartCommand,
    Toolchain,
    Workspace,
)
from builder.detect.choice import choose_program
from builder.detect.docker_and_procfile import declared
from builder.detect.port import detect_port
from builder.detect.release import adapt_release_command
from builder.detect.runtime_version import build_runtime_dependency, read_java_requirement
from builder.source import maven_project

MAIN_METHOD = re.compile(r"static\s+void\s+main\s*\(|^fun main\(", re.MULTILINE)
# Matches the build plugins that produce a fat JAR, which also contains all dependencies.
FAT_JAR_PLUGIN = re.compile(
    r"spring-boot-maven-plugin|maven-shade-plugin|maven-assembly-plugin|org\.springframework\.boot|shadowJar|com\.gradleup\.shadow|johnrengelman\.shadow"
)
# These match `java ... -jar FILE` and `java ... -cp PATH`, and capture all but the last word.
JAR_OPTION = re.compile(r"(^java\b.*?\s-jar)\s+\S+")
CLASSPATH_OPTION = re.compile(r"(^java\b.*?\s-(?:cp|classpath))\s+\S+")
# Captures 8080 in `server.port=8080` or `port: ${PORT:8080}`.
SPRING_PORT = re.compile(r"(?m)^\s*(?:server\.)?port\s*[:=]\s*(?:\$\{[A-Z_]+:)?(\d+)")


class Framework(NamedTuple):
    title: str
    port_variable: str
    default_port: int


# The keys are the words that identify each framework in a build file.
FRAMEWORKS = {
    "spring-boot": Framework("Spring Boot", "SERVER_PORT", 8080),
    "quarkus": Framework("Quarkus", "QUARKUS_HTTP_PORT", 8080),
    "micronaut": Framework("Micronaut", "MICRONAUT_SERVER_PORT", 8080),
}
# Matches a Gradle dependency or plugin that neither Gradle nor another module provides.
EXTERNAL_DEPENDENCY = re.compile(
    r"(?m)^\s*(?:(?:api|implementation|compile|compileOnly|runtime|runtimeOnly|annotationProcessor|classpath|kapt)\b(?!\s*\(?\s*projects?\b)"
    r"|(?:id|kotlin)\b.*\bversion\b|alias\b|`kotlin-dsl`)"
)
# Matches the databases that Spring Boot embeds. Test dependencies are excluded because they aren't
# in the JAR. The first alternative is for Maven, and the second is for Gradle.
EMBEDDED_DATABASE = re.compile(
    r"<dependency>(?:(?!</dependency>|<scope>test)[\s\S])*"
    r"<artifactId>(?:h2|hsqldb|derby)</artifactId>(?:(?!<scope>test)[\s\S])*?</dependency>"
    r"|(?m:^)[ \t]*(?:implementation|runtimeOnly|api)\b.*"
    r"\b(?:com\.h2database|org\.hsqldb|org\.apache\.derby)\b"
)
# Matches a setting such as `spring.datasource.url=jdbc:...`, unless the database is in memory.
DATABASE_URL = re.compile(r"(?m)^\s*(?:spring\.datasource\.)?url\s*[:=]\s*(?!\S*:mem:)\S*jdbc:")
PROFILE_FILE = re.compile(r"src/main/resources/application-([\w-]+)\.(?:properties|ya?ml)")
SETTINGS_FILES = tuple(
    f"src/main/resources/application.{suffix}" for suffix in ("properties", "yml", "yaml")
)
LIB_DIR = "{prefix}/lib"
COPY_LARGEST_JAR = (
    """cp "$(ls -S {folder}/*.jar | grep -v -e -sources.jar -e -javadoc.jar -e -plain.jar | head """
    """-n 1)" "$out/lib/$name.jar\""""
)


def detect(application: Application) -> Detected | None:
    """Detect a Java application.

    Return None if there is no Maven or Gradle build file, or if the directory is a project root
    that only aggregates modules.
    """
    file = application.find_first("pom.xml", *workspace.GRADLE_BUILDS)
    if file is None or any(
        workspace.is_bare_root(application, tool) for tool in ("maven", "gradle")
    ):
        return None
    is_maven = file == "pom.xml"
    parent_workspace = application.workspaces.get("maven" if is_maven else "gradle")
    build_text = "\n".join(
        (application.text(file), *read_parent_builds(parent_workspace, maven=is_maven))
    )
    framework = find_framework(build_text)
    port = detect_port(application, ".java", ".kt")
    kind = "Java application"
    if framework is not None:
        kind += f" with {framework.title}"
        port = find_framework_port(application, framework.port_variable, framework.default_port)
    start = infer_start(application, build_text)
    if is_maven:
        lock = find_maven_lock(application, parent_workspace)
        has_dependencies = "<dependency>" in build_text
        version = read_maven_version(application, parent_workspace)
        build_steps = build_maven_steps(
            build_text, parent_workspace, has_dependencies=has_dependencies
        )
        cache = "maven"
    else:
        lock = None
        has_dependencies = needs_network(application, parent_workspace)
        version = read_gradle_version(application, parent_workspace)
        build_steps = build_gradle_steps(application, build_text, parent_workspace)
        cache = "gradle"
    # Spring's Actuator provides a health endpoint, but Spring Security may require a login for it.
    has_public_actuator = "starter-actuator" in build_text and "starter-security" not in build_text
    is_spring_boot = framework == FRAMEWORKS["spring-boot"]
    runtime = build_runtime_dependency(
        "java",
        (application, parent_workspace.root if parent_workspace else None),
        read_java_requirement(f"{build_text}\n{application.text('system.properties')}"),
    )
    return Detected(
        kind=kind,
        file=file,
        version=version,
        runtime=runtime,
        # Maven would otherwise bring another JDK, which comes first on PATH.
        toolchain=Toolchain((runtime, toolchains.format_dependency("maven")) if is_maven else ()),
        lock_file=lock,
        lock_command="stead plan pin" if is_maven and not lock else "",
        needs_network=not is_maven and has_dependencies,
        build=build_steps,
        install=(
            *workspace.enter_member(parent_workspace),
            'mkdir -p "$out/app" "$out/lib"',
            *build_install_steps(build_text, maven=is_maven, has_dependencies=has_dependencies),
        ),
        start=start,
        pre_start_command=find_release_command(application, build_text),
        runtime_files=(),  # The JARs contain all resources.
        lists_working_dir=compiled_program.lists_working_directory(application, ".java", ".kt"),
        port=port,
        health_path="/actuator/health" if has_public_actuator else None,
        source_suffixes=(".java", ".kt"),
        tool_caches=() if lock else (cache,),
        findings=report_in_memory_database(application, build_text) if is_spring_boot else (),
        workspace=parent_workspace,
    )


def find_framework(build_text: str) -> Framework | None:
    """Return the framework that the build files name, in either Maven's or Gradle's spelling."""
    for word, framework in FRAMEWORKS.items():
        if word in build_text or word.replace("-", ".") in build_text:
            return framework
    return None


def report_in_memory_database(application: Application, build_text: str) -> tuple[Finding, ...]:
    """Return a finding if the application's settings make it lose its data on restart."""
    if not EMBEDDED_DATABASE.search(build_text) or any(
        DATABASE_URL.search(application.text(path)) for path in SETTINGS_FILES
    ):
        return ()
    profiles = [
        match[1]
        for path, content in application.texts.items()
        if (match := PROFILE_FILE.fullmatch(path)) and DATABASE_URL.search(content)
    ]
    suggestion = (
        f"SPRING_PROFILES_ACTIVE to {' or '.join(sorted(profiles))}"
        if profiles
        else "SPRING_DATASOURCE_URL to the database URL"
    )
    return (
        Finding(
            what=(
                "uses an in-memory database, which is lost on exit; "
                f"to use a persistent database, set {suggestion}"
            ),
            key="default.toml: env",
            guessed=True,
        ),
    )


def read_parent_builds(parent_workspace: Workspace | None, *, maven: bool) -> list[str]:
    """Return the parts of the parent build files that apply to every module."""
    if parent_workspace is None:
        return []
    if not maven:
        return [parent_workspace.root.text(file) for file in workspace.GRADLE_BUILDS]
    read_pom = workspace.make_pom_reader(parent_workspace.root)
    # These sections only take effect if a module refers to them.
    managed = r"<(pluginManagement|dependencyManagement|profiles|modules)>[\s\S]*?</\1>"
    return [
        re.sub(managed, "", read_pom(path))
        for path in maven_project.iter_parents(f"{parent_workspace.member}/pom.xml", read_pom)
    ]


def find_maven_lock(application: Application, parent_workspace: Workspace | None) -> str | None:
    """Return the parent project's lock file or, failing that, the module's own.

    The path is relative to the directory that the plan builds.
    """
    if parent_workspace is None:
        return application.find_first("maven.lock")
    return parent_workspace.root.find_first(
        posixpath.join(posixpath.dirname(parent_workspace.file), "maven.lock"),
        f"{parent_workspace.member}/maven.lock",
    )


def read_maven_version(application: Application, parent_workspace: Workspace | None) -> str:
    if parent_workspace:
        root = parent_workspace.root
        file = f"{parent_workspace.member}/pom.xml"
    else:
        root = application
        file = "pom.xml"
    return maven_project.resolve_version(file, workspace.make_pom_reader(root))


def read_gradle_version(application: Application, parent_workspace: Workspace | None) -> str:
    """Return the module's version, falling back to the version shared by all modules."""
    projects = [(application, r"^")]
    if parent_workspace:
        # The root project may set the version inside a block that applies to all modules.
        projects.append((parent_workspace.root, r"(?:^|\{)\s*"))
    for project, prefix in projects:
        for file in (*workspace.GRADLE_BUILDS, "gradle.properties"):
            if match := re.search(
                prefix + r"""version\s*=?\s*["']?([\w.+-]+)""", project.text(file), re.MULTILINE
            ):
                return match[1]
    return ""


def needs_network(application: Application, parent_workspace: Workspace | None) -> bool:
    """Return whether the build must download external dependencies or Gradle itself."""
    root = parent_workspace.root if parent_workspace else application
    texts = [
        root.text(path) for name in workspace.GRADLE_BUILDS for path in root.find_by_name(name)
    ]
    return root.has("gradlew") or any(EXTERNAL_DEPENDENCY.search(text) for text in texts)


def infer_start(application: Application, build_text: str) -> StartCommand | None:
    """Return a command that runs the JAR if it is self-contained, or else the main class."""
    declared_start = declared.find_start(application, "java")
    if declared_start is not None and declared_start.file == "Procfile":
        command = rewrite_jar_paths(declared_start.command, build_text)
        if command:
            return StartCommand(command=command, file="Procfile")
    if FAT_JAR_PLUGIN.search(build_text):
        return StartCommand(command=f"java -jar {LIB_DIR}/{{name}}.jar", note="executable JAR")
    # Look for Maven's `<mainClass>a.B` or Gradle's `mainClass = "a.B"`.
    if setting := re.search(
        r"""(?:<mainClass>|mainClass\s*(?:=|\.set\()\s*["'])([\w.]+)""", build_text
    ):
        main_class = setting[1]
        return StartCommand(command=f"java -cp {LIB_DIR}/'*' {main_class}", note=main_class)
    mains = {
        path: code
        for path, code in application.iter_sources(".java", ".kt")
        if MAIN_METHOD.search(code)
    }
    if not mains:
        return None
    file = choose_program(application, list(mains), noun="main classes", texts=list(mains.values()))
    main_class = PurePosixPath(file).stem
    if file.endswith(".kt"):
        main_class += "Kt"  # Kotlin compiles Main.kt to the class MainKt.
    if package := re.search(r"^package\s+([\w.]+)", mains[file], re.MULTILINE):
        main_class = f"{package[1]}.{main_class}"
    return StartCommand(command=f"java -cp {LIB_DIR}/'*' {main_class}", note=file)


def find_release_command(application: Application, build_text: str) -> StartCommand | None:
    """Return the release command if the package contains what it runs."""
    declared_release = declared.find_release_command(application)
    if declared_release is not None:
        command = rewrite_jar_paths(declared_release.command, build_text)
        if command:
            return StartCommand(command=command, file="Procfile")
    return adapt_release_command(application, names=())


def rewrite_jar_paths(command: str, build_text: str) -> str:
    """Rewrite a `java` command to use the JARs in the package.

    Return an empty string if the command runs something else.
    """
    is_fat_jar = bool(FAT_JAR_PLUGIN.search(build_text))
    pattern = JAR_OPTION if is_fat_jar else CLASSPATH_OPTION
    jar_path = f"{LIB_DIR}/{{name}}.jar" if is_fat_jar else f"{LIB_DIR}/'*'"
    if not pattern.search(command):
        return ""
    return pattern.sub(lambda match: f"{match[1]} {jar_path}", command, count=1)


def find_framework_port(application: Application, variable: str, number: int) -> Port:
    """Return the port in the application's settings, which the framework's variable overrides."""
    for path in SETTINGS_FILES:
        if match := SPRING_PORT.search(application.text(path)):
            return Port(number=int(match[1]), place=path, variable=variable)
    return Port(number=number, variable=variable)


def build_maven_steps(
    build_text: str, parent_workspace: Workspace | None, *, has_dependencies: bool
) -> tuple[str, ...]:
    """Return the Maven steps that build the application and the modules that it depends on."""
    copy_goal = (
        " dependency:copy-dependencies -DincludeScope=runtime -DoutputDirectory=target/lib"
        if has_dependencies and not FAT_JAR_PLUGIN.search(build_text)
        else ""
    )
    project_options = ""
    if parent_workspace is not None:
        file = parent_workspace.file or f"{parent_workspace.member}/pom.xml"
        project_options = f" --file {shlex.quote(file)}" if file != "pom.xml" else ""
        if parent_workspace.file:
            member = posixpath.relpath(parent_workspace.member, posixpath.dirname(file) or ".")
            project_options += f" --projects {shlex.quote(member)} --also-make"
    return (
        f"mvn --batch-mode --no-transfer-progress{project_options} -DskipTests package{copy_goal}",
    )


def build_gradle_steps(
    application: Application, build_text: str, parent_workspace: Workspace | None
) -> tuple[str, ...]:
    """Return the Gradle steps that build the application.

    When it is run in a module's directory, Gradle also builds the modules that it depends on.
    """
    root = parent_workspace.root if parent_workspace else application
    root_path = parent_workspace.path_to_root if parent_workspace else "."
    gradle = f"{root_path}/gradlew" if root.has("gradlew") else "gradle"
    if "org.springframework.boot" in build_text:
        task = "bootJar"
    elif FAT_JAR_PLUGIN.search(build_text):
        task = "shadowJar"
    else:
        task = "installDist"
    return (
        *workspace.enter_member(parent_workspace),
        f"{gradle} --no-daemon --console=plain {task}",
    )


def build_install_steps(build_text: str, *, maven: bool, has_dependencies: bool) -> tuple[str, ...]:
    if not maven and not FAT_JAR_PLUGIN.search(build_text):
        return ('cp build/install/*/lib/*.jar "$out/lib"',)
    copy_steps = (
        ('cp target/lib/*.jar "$out/lib"',)
        if has_dependencies and not FAT_JAR_PLUGIN.search(build_text)
        else ()
    )
    return (*copy_steps, COPY_LARGEST_JAR.format(folder="target" if maven else "build/libs"))
