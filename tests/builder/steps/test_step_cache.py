"""The directories that a plan keeps between builds never change the package."""

import os
import shutil
import subprocess
from itertools import count

import pytest

from builder.source.scheme import FetchContext
from builder.steps.pin import create_lock
from builder.steps.step_cache import _keep_only_crates
from steadlib.errors import BuildError
from tests.support.builder.workshop import RELEASE, Workshop


class Project:
    """An application whose files are always older than its previous build."""

    def __init__(self, base, **options):
        self.workshop = Workshop(base)
        self.directory = base / "plan"
        self.options = options
        self.releases = count(int(RELEASE))

    def write_plan(self, cache, build, install, *, lock="", network="false"):
        lock_table = f"[[source]]\nlock = '{lock}'\n" if lock else ""
        self.workshop.plan(
            f"[package]\nname = 'app'\nversion = '1'\n[[source]]\nfolder = '.'\n{lock_table}"
            f"[build]\nnetwork = {network}\ncache = {cache}\n"
            f"[steps]\nbuild = '''{build}'''\ninstall = '''{install}'''\n"
        )

    def write(self, files):
        for name, text in files.items():
            path = self.directory / name
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(text)
            os.utime(path, (1e9, 1e9))

    def build(self, **options):
        """Build a new release, and return the directory of the installed package."""
        options = {"release": str(next(self.releases)), **self.options, **options}
        self.built = self.workshop.build(self.directory, **options)
        return self.workshop.install(self.built).path

    @property
    def log(self):
        return next(self.built.logs.glob("*-build.log")).read_text()


@pytest.fixture(params=[False, pytest.param(True, marks=pytest.mark.slow)], ids=["host", "sandbox"])
def project(request, tmp_path):
    return Project(tmp_path, sandbox=request.param)


def compile_once(project, command):
    """Write a plan that runs the command only if its output is not in the cached `work`
    directory.
    """
    build = f"test -e work/program || {{ echo compiling; {command}; }}"
    project.write_plan(["work"], build, 'cp work/program "$out/"')


def test_cached_output_is_kept_only_while_the_inputs_are_unchanged(project):
    """An edited source, a deleted source and an edited plan each invalidate the cache."""
    compile_once(project, "cat *.txt >work/program")
    project.write({"a.txt": "1", "b.txt": "b"})
    assert (project.build() / "program").read_text() == "1b"
    project.build()
    assert "compiling" not in project.log
    project.write({"a.txt": "2"})
    assert (project.build() / "program").read_text() == "2b"
    (project.directory / "b.txt").unlink()
    assert (project.build() / "program").read_text() == "2"
    compile_once(project, "cat a.txt a.txt >work/program")
    assert (project.build() / "program").read_text() == "22"


@pytest.mark.parametrize("variable", ["prefix", "SOURCE_DATE_EPOCH"])
def test_output_that_contains_its_release_is_not_reused(project, variable):
    """Both variables have a different value in every release."""
    compile_once(project, f'echo "${variable}" >work/program')
    assert (project.build() / "program").read_text() != (project.build() / "program").read_text()


def test_the_partial_output_of_a_failed_build_is_not_reused(project):
    """If the partial file were reused, the second build would skip the command and succeed."""
    compile_once(project, "echo half >work/program; false")
    for _ in range(2):
        with pytest.raises(BuildError):
            project.build()


def test_a_cache_without_recorded_inputs_is_not_trusted(project):
    old_output = project.workshop.root.path / "cache/steps/acme/app/src-work/program"
    old_output.parent.mkdir(parents=True)
    old_output.write_text("old")
    compile_once(project, "printf new >work/program")
    assert (project.build() / "program").read_text() == "new"


def test_maven_keeps_its_downloads_but_not_the_modules_of_other_sources(project):
    """The step lists Maven's local repository, and then adds two modules to it.
    maven-metadata-local.xml marks a module as locally built, so a source change must evict it.
    """
    build = """cd "${MAVEN_OPTS#*=}"; ls; mkdir -p downloaded/1 installed/1
    touch downloaded/1/a.jar installed/1/a.jar installed/maven-metadata-local.xml"""
    project.write_plan(["maven"], build, "true")
    project.build()
    project.write({"pom.xml": "changed"})
    project.build()
    assert project.log.split() == ["downloaded"]


def test_a_symlink_in_the_cache_is_neither_mounted_nor_emptied(project, tmp_path):
    compile_once(project, "touch work/program")
    project.build()
    outside = tmp_path / "outside"
    (outside / "data").mkdir(parents=True)
    cached = project.workshop.root.path / "cache/steps/acme/app/src-work"
    shutil.rmtree(cached)
    cached.symlink_to(outside)
    project.build()
    assert list(outside.iterdir()) == [outside / "data"]


def run_program(*argv):
    return subprocess.run(argv, capture_output=True, check=True, text=True).stdout.strip()


def real_toolchain(program):
    def mark(test):
        skip = pytest.mark.skipif(not shutil.which(program), reason=f"{program} is not installed")
        return pytest.mark.network(pytest.mark.timeout(600)(skip(test)))

    return mark


@pytest.fixture
def real_project(tmp_path):
    return Project(tmp_path, environ=dict(os.environ))


def switch_sources(project, file, text, run, *, compile_message=None):
    """Build two versions of a file, and return the log of the second version's first build."""
    for word in ("first", "other"):
        project.write({file: text.replace("WORD", word)})
        assert run(project.build()) == word
    log = project.log
    # Building the same sources again must not recompile them.
    assert run(project.build(release=None)) == "other"
    if compile_message:
        assert compile_message in log
        assert compile_message not in project.log
    project.build(release=None, if_changed=True)
    assert project.built.reused
    return log


def run_app(package):
    return run_program(package / "app")


@real_toolchain("cargo")
def test_cargo_recompiles_the_application_but_not_its_dependencies(real_project):
    project = real_project
    build = "cargo build --release --locked"
    project.write_plan(["cargo"], build, 'cp target/release/app "$out/"', lock="Cargo.lock")
    manifest = '[package]\nname = "app"\nversion = "1.0.0"\n[dependencies]\nitoa = "=1.0.11"\n'
    project.write({"Cargo.toml": manifest, "src/main.rs": ""})
    subprocess.run(["cargo", "generate-lockfile", "--quiet"], cwd=project.directory, check=True)
    main = 'fn main() { println!("WORD"); }'
    log = switch_sources(project, "src/main.rs", main, run_app, compile_message="Compiling app")
    assert "Compiling itoa" not in log


def test_a_local_crate_is_not_mistaken_for_a_dependency_with_a_shorter_name(tmp_path):
    for name in ("serde", "serde-0123456789abcdef", "serde-shop"):
        (tmp_path / "release/build" / name).mkdir(parents=True)
    _keep_only_crates(tmp_path, {"serde"})
    kept = {path.name for path in (tmp_path / "release/build").iterdir()}
    assert kept == {"serde", "serde-0123456789abcdef"}


@real_toolchain("cmake")
def test_cmake_follows_its_sources_and_the_defaults_of_its_options(real_project):
    project = real_project
    build = 'cmake -S . -B build -DCMAKE_INSTALL_PREFIX="$prefix" && cmake --build build'
    project.write_plan(["build"], build, 'cp build/app "$out/"')
    lists = (
        'cmake_minimum_required(VERSION 3.12)\nproject(app C)\nset(END . CACHE STRING "")\n'
        'add_compile_definitions(END="${END}")\nadd_executable(app main.c)\n'
    )
    project.write({"CMakeLists.txt": lists.replace("END .", 'END ""')})
    main = '#include <stdio.h>\nint main(void) { puts("WORD" END); }'
    switch_sources(project, "main.c", main, run_app, compile_message="Building C object")
    # Change the default of END from "" to ".". A stale CMake cache would keep the old value.
    project.write({"CMakeLists.txt": lists})
    assert run_app(project.build()) == "other."


@real_toolchain("go")
def test_go_recompiles_the_application_but_not_its_runtime(real_project):
    real_project.write_plan(["go"], "go build -v -o app .", 'cp app "$out/"')
    real_project.write({"go.mod": "module example.org/app\ngo 1.19\n"})
    main = 'package main\nimport "syscall"\nfunc main() { syscall.Write(1, []byte("WORD")) }'
    log = switch_sources(real_project, "main.go", main, run_app, compile_message="example.org/app")
    assert "runtime" not in log


@real_toolchain("npm")
def test_npm_packages_the_current_code_of_a_local_dependency(real_project):
    project = real_project
    install = 'cp -rL main.js node_modules "$out/"'
    project.write_plan(["npm"], "npm ci", install, lock="package-lock.json")
    project.write(
        {
            "package.json": '{"dependencies": {"ms": "2.1.3", "word": "file:word"}}',
            "word/package.json": '{"name": "word", "version": "1.0.0"}',
            "main.js": 'require("ms"); console.log(require("word"))',
        }
    )
    lock_command = ["npm", "install", "--package-lock-only", "--no-audit"]
    subprocess.run(lock_command, cwd=project.directory, check=True)
    code = 'module.exports = "WORD"'
    switch_sources(project, "word/index.js", code, lambda out: run_program("node", out / "main.js"))


POM = """<project><modelVersion>4.0.0</modelVersion>
<groupId>org.example</groupId><artifactId>app</artifactId><version>1</version>
<properties><maven.compiler.source>11</maven.compiler.source>
<maven.compiler.target>11</maven.compiler.target></properties></project>"""


@real_toolchain("mvn")
def test_maven_recompiles_into_a_cached_target_directory(real_project):
    project = real_project
    file = "src/main/java/App.java"
    main = 'class App { public static void main(String[] a) { System.out.print("WORD"); } }'
    project.write({"pom.xml": POM, file: main})
    cache = project.workshop.root.sources
    context = FetchContext(plan_dir=project.directory, cache=cache, environ=dict(os.environ))
    lock = create_lock(project.directory, context, tools=())
    build = "mvn -B -o -DskipTests package"
    project.write_plan(["target"], build, 'cp target/app-1.jar "$out/"', lock=lock.name)

    def run(package):
        return run_program("java", "-cp", package / "app-1.jar", "App")

    switch_sources(project, file, main, run, compile_message="Compiling 1 source")
