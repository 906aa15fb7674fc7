"""Test the token file that enables release reports."""

from hart.root import Root
from supervisor.features.pipeline.release_reporter import (
    TOKEN_FILE,
    read_report_token,
    write_report_token,
)


def test_only_the_named_depot_gets_the_token(tmp_path):
    (root := Root(tmp_path)).sup.mkdir(parents=True)
    assert read_report_token(root, "https://a.test") == ""
    write_report_token(root, "https://a.test/", "token")
    assert read_report_token(root, "https://a.test") == "token"
    assert read_report_token(root, "https://b.test") == ""
    assert (root.sup / TOKEN_FILE).stat().st_mode & 0o077 == 0
