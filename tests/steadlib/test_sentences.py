"""An error reads as a sentence."""

from steadlib.errors import NotFoundError


def test_a_colon_follows_the_subject_only_before_a_clause():
    assert str(NotFoundError("web", "is not loaded")) == "web is not loaded"
    assert str(NotFoundError("web", "the disk is full")) == "web: the disk is full"
