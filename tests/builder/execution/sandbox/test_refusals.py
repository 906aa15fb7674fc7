"""Tests for detecting paths that a build step uses but the sandbox hides."""

from builder.execution.sandbox.refusals import find_hidden_path


def test_standard_devices_are_not_reported_as_hidden():
    """Every sandbox has /dev/stdout and /dev/null, but not /dev/kvm."""
    text = "./configure --log=/dev/stdout --quiet /dev/null /dev/kvm"
    assert find_hidden_path(text, mounts=[], exists_on_host=lambda _: True) == "/dev/kvm"
