"""Tests for detecting paths that a build step uses but the sandbox hides."""

import pytest

from builder.execution.sandbox.host import exists_on_host
from builder.execution.sandbox.refusals import find_hidden_path


def test_standard_devices_are_not_reported_as_hidden():
    """Every sandbox has /dev/stdout and /dev/null, but not /dev/kvm."""
    text = "./configure --log=/dev/stdout --quiet /dev/null /dev/kvm"
    assert find_hidden_path(text, mounts=[], exists_on_host=lambda _: True) == "/dev/kvm"


@pytest.mark.parametrize(
    "text",
    [
        'pip install "$PLAN_CONTEXT"/*.whl',
        'cp "$out"/etc/hosts .',
        "cp ${pkg_prefix}/etc/hosts .",
        "cp $(pkg_path_for core/iana-etc)/etc/services .",
        "cp `pwd`/etc/hosts 'a b'/etc/hosts */etc/hosts .",
        "echo '/* A comment // of C */' >main.c",
    ],
)
def test_the_end_of_another_path_is_not_a_host_path(text):
    assert find_hidden_path(text, mounts=[], exists_on_host=lambda _: True) == ""


@pytest.mark.parametrize("text", ['cc -I"/opt/sdk" a.c', 'cp "$a" "/opt/sdk"', "SDK='/opt/sdk'"])
def test_a_quoted_path_is_a_host_path(text):
    assert find_hidden_path(text, mounts=[], exists_on_host=lambda _: True) == "/opt/sdk"


def test_a_pattern_is_a_host_path_only_if_it_matches_a_file(tmp_path):
    pattern = f"{tmp_path}/*.whl"
    assert find_hidden_path(f"cp {pattern} .", [], exists_on_host) == ""
    (tmp_path / "a.whl").touch()
    assert find_hidden_path(f"cp {pattern} .", [], exists_on_host) == pattern
