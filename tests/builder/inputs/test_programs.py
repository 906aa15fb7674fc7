"""Tests for the build cache key of steps that run arbitrary programs.

A program that runs in the project directory may read any file visible in the sandbox, so all those
files are build inputs.
"""

from pathlib import Path

import pytest

from tests.support.builder.input_keys import (
    FOLDER_PLAN,
    SHELL_PLAN,
    TOML_PLAN,
    compute_key,
    write_plan,
)
from tests.support.builder.repository import Repository

# A plan without network access gets a strict sandbox, which hides the rest of the repository.
STRICT = f"{FOLDER_PLAN}[build]\nnetwork = false\n"


@pytest.fixture
def repository(tmp_path: Path) -> Repository:
    repository = Repository(tmp_path)
    repository.write(".gitignore", "*.ignored\n")
    repository.write("app/src/main.py", "")
    repository.write("app/build.sh", 'cd "$(dirname "$0")"\npython3 src/main.py\n')
    repository.write("app/Makefile", "all:\n\tcargo build\n")
    return repository


@pytest.mark.slow
@pytest.mark.parametrize(
    ("head", "script", "is_input"),
    [
        (TOML_PLAN, "python3 $context_dir/src/main.py", True),
        (TOML_PLAN, '"${context_dir}/src/main.py"', True),
        (TOML_PLAN, 'echo "a $(python3 "$context_dir/src/main.py")"', True),
        (TOML_PLAN, "python3 \\\n $context_dir/src/main.py", True),
        (TOML_PLAN, "PYTHONPATH=$context_dir/src python3 -m main", True),
        (TOML_PLAN, "cd $context_dir/src && if CI=1 npm test; then :; fi", True),
        (TOML_PLAN, "cd $context_dir/src; sh -c 'npm test'", True),
        (TOML_PLAN, "d=$context_dir/src; cp $(dirname $d)/x .", True),
        (TOML_PLAN, "sh $context_dir/build.sh", True),
        (TOML_PLAN, "make -C $context_dir", True),
        (SHELL_PLAN, "cargo build", True),
        (SHELL_PLAN, "true # it's\ncargo build # it's", True),
        (
            SHELL_PLAN,
            'mkdir -p "${pkg_prefix}/a" 2>&1; cp build.sh $pkg_prefix; echo "a; b"',
            False,
        ),
        (SHELL_PLAN, "list=(\na\nb\n)\ncat >x <<EOF\nexec $(pkg_path_for a)/b\nEOF", False),
        (FOLDER_PLAN, 'npm test && cp "$context_dir/build.sh" $out', False),
        (FOLDER_PLAN, 'v=$(cat $plan_dir/v); patch -p1 <"$plan_dir/x"; ./configure; make', False),
        (STRICT, "python3 $context_dir/src/main.py", False),
    ],
)
def test_the_project_is_an_input_of_a_program_that_runs_in_it(
    repository: Repository, head: str, script: str, is_input: bool
) -> None:
    write_plan(repository, head, script)
    repository.commit()
    first = compute_key(repository)
    repository.write("lib/x", "")
    second = compute_key(repository)
    repository.git("tag", "v2")
    assert first is not None
    # If the project is an input, the new file and the tag each change the key. Otherwise neither
    # does.
    assert len({first, second, compute_key(repository)}) == (3 if is_input else 1)
    assert bool(repository.select("HEAD")) == is_input


@pytest.mark.parametrize(
    ("script", "code"),
    [("python3 $context_dir/src/main.py", ""), ("python3 main.py", 'os.environ["context_dir"]')],
)
def test_a_program_may_read_the_ignored_files_of_its_application(
    repository: Repository, script: str, code: str
) -> None:
    write_plan(repository, STRICT, script)
    repository.write("app/src/main.py", code)
    key = compute_key(repository)
    repository.write("app/local.ignored", "")
    assert compute_key(repository) != key


def test_a_program_on_the_search_path_is_an_input(repository: Repository) -> None:
    write_plan(repository, TOML_PLAN, "generate >$out/x")
    keys = set()
    for text in ("echo 1", "echo 22"):
        repository.write("bin/generate", text).chmod(0o755)
        keys.add(compute_key(repository, environ={"PATH": f"{repository.top}/bin:/usr/bin"}))
    assert len(keys) == 2
