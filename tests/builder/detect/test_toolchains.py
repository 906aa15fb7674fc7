"""The runtimes, compilers and libraries in generated plans."""

import tomllib

import pytest

from builder.detect.folder_plan import generate_plan
from builder.plan.runtime_series import choose_versions

PYTHON = {"app.py": "app.run()\n"}
PYLOCK = '[[packages]]\nname = "a"\nsdist = {name = "a-1.tar.gz"}\nwheels = [{name = "a-1-%s.whl"}]'
NODE = {"package.json": '{"scripts": {"start": "node a.js"}, "dependencies": {"a": "1"}}'}
VITE = {"package.json": '{"scripts": {"build": "vite build"}, "dependencies": {"vite": "1"}}'}
GO = {"go.mod": "module a\ngo 1.21\n", "main.go": "package main\nfunc main() {}\n"}
RUST = {"Cargo.toml": '[package]\nname = "a"\n', "src/main.rs": "fn main() {}"}
MAKE = {"Makefile": "a: a.c\n\tcc -o a a.c\n", "a.c": "#include <zlib.h>\nint main() {}"}
COMPILER = "gxx make pkg-config"


@pytest.mark.parametrize(
    ("files", "deps", "build_deps"),
    [
        (PYTHON, "python", ""),
        (PYTHON | {"requirements.txt": "psycopg2\n"}, "python libpq", COMPILER),
        (PYTHON | {"pylock.toml": PYLOCK % "py3-none-any"}, "python", ""),
        (PYTHON | {"pylock.toml": PYLOCK % "cp39-abi3-manylinux_2_17_x86_64"}, "python", ""),
        # The next two wheels do not fit the platform or the Python, so the sdist is compiled.
        (PYTHON | {"pylock.toml": PYLOCK % "cp39-abi3-win32"}, "python", COMPILER),
        (PYTHON | {"pylock.toml": PYLOCK % "cp39-cp39-manylinux1_x86_64"}, "python", COMPILER),
        (NODE | {"package-lock.json": '{"node_modules/nanoid": {}}'}, "nodejs", ""),
        # nan is used by native add-ons, which node-gyp compiles.
        (NODE | {"package-lock.json": '{"node_modules/nan": {}}'}, "nodejs", "gxx make python"),
        (NODE | {"pnpm-lock.yaml": "lockfileVersion: '9.0'\n"}, "nodejs", "nodejs pnpm"),
        # Node.js builds the static site, and a Python script serves it.
        (VITE, "python", "nodejs"),
        (GO, "", "go-nocgo"),
        (GO | {"c.go": 'package main\nimport "C"\n'}, "", "go-cgo"),
        (RUST | {"Cargo.lock": 'name = "openssl-sys"\n'}, "openssl", "rust gcc"),
        (MAKE, "zlib", "gcc make pkg-config zlib"),
    ],
)
def test_plan_declares_the_required_runtime_and_build_dependencies(
    tmp_path, files, deps, build_deps
) -> None:
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text(text)

    def list_names(**options):
        package = tomllib.loads(generate_plan(tmp_path, **options).files["plan.toml"])["package"]
        return [
            " ".join(entry.removeprefix("conda:").split("/")[0] for entry in package.get(key, ()))
            for key in ("deps", "build_deps")
        ]

    assert list_names() == [deps, build_deps]
    # A plan that uses the host's runtime declares no dependencies.
    assert list_names(own_runtime=False) == ["", ""]


@pytest.mark.parametrize(
    ("name", "requirement", "expected"),
    [
        ("python", None, "3.13"),
        ("python", "3", "3.13"),
        ("python", "3.9+", "3.13"),
        ("python", "3.9-3.11", "3.9-3.11"),
        ("python", "3.14+", "3.14,3.14+"),
        ("go", "1.99.2+", "1.99.2-1.99,1.99.2+"),
        ("ffmpeg", "6+", "6+"),
    ],
)
def test_the_default_series_is_used_if_it_is_accepted(name, requirement, expected) -> None:
    """Python's default is 3.13, and ffmpeg has none.

    `3.9+` is a minimum, `3.9-3.11` is a range, and commas separate alternatives in order of
    preference. If the default is too old, the oldest accepted series is preferred.
    """
    assert choose_versions(name, requirement) == expected
