"""Tests for reading conda's activation scripts without running them."""

import pytest

from builder.conda.core.activation import read_exports


@pytest.mark.parametrize(
    ("script", "value"),
    [
        ("export A=UTF-8 # if needed", "UTF-8"),
        ('export "A=two words"', "two words"),
        ("export A='$B'", None),
        ('B=$CONDA_PREFIX/lib\nexport A="${B}/a"', "/env/lib/a"),
        ("A=1\nexport A", "1"),
        ("f() {\n  if x; then y; fi\n}\nexport A=1", "1"),
        ("if x; then\nexport A=OFF\nelse\nexport A=ON\nfi", None),
        ("f() {\nexport A=1\n}", None),
        ("export A=1\nif x; then A=2; fi", None),
        ("export A=1\nunset B A", None),
        ("x &&\nexport A=1", None),
        ("x || return\nexport A=1", None),
        ("cat <<END\nexport A=1\nEND", None),
        ("export A=$(id)", None),
        ("export A=$HOME/a", None),
        ("export A=~/a", None),
        ("export B=1 A=2", None),
    ],
)
def test_only_certain_values_are_read(script, value):
    assert read_exports([script], "/env")["A"] == value


def test_path_collects_the_directories_of_all_scripts():
    first = 'export R=$CONDA_PREFIX/a\nNEW_PATH=$(clean)\nexport PATH="${R}:${NEW_PATH}"'
    exports = read_exports([first, "export PATH=$PATH:$CONDA_PREFIX/b"], "/env")
    assert exports["PATH"] == "/env/a:/env/b"


@pytest.mark.parametrize("alternative", ["", ' || [ -n "${PKG_NAME:-}" ]'])
def test_variables_for_conda_build_are_skipped(alternative):
    condition = '[ "${CONDA_BUILD:-}" = "1" ]' + alternative
    script = f"if {condition}; then\n  export A=1\n\nfi\nexport B=2"
    assert read_exports([script], "/env") == {"B": "2"}
