"""Test for deciding whether another host's EC2 instance has shut down."""

from supervisor.features.clouds.aws.instances import is_shut_down


def test_unlisted_instance_counts_as_shut_down_only_if_the_local_instance_is_listed():
    """Credentials for the wrong account list neither instance, which proves nothing."""
    assert is_shut_down("i-2", own_id="i-1", states={"i-1": "running"})
    assert not is_shut_down("i-2", own_id="i-1", states={})
    assert not is_shut_down("i-2", own_id="i-1", states={"i-1": "running", "i-2": "running"})
    assert is_shut_down("i-2", own_id="i-1", states={"i-2": "stopped"})
