"""Tests for detecting paths that a build step uses but the sandbox hides."""

from builder.execution.sandbox.refusals import find_hidden_path


def test_standard_devices_are_not_reported_as_hidden():
    text = "./configure --log=/dev/stdout --quiet /dev/null /dev/kvm"
    assert find_hidden_path(text, [], lambda _: True) == "/dev/kvm"
