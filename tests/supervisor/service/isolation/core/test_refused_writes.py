"""Tests for detecting read-only file system errors in a service's log and suggesting a fix."""

import pytest

from supervisor.service.isolation.refused_writes import find_refused_path, suggest_setting

PACKAGE = "/hab/pkgs/t/web/1/2"


@pytest.mark.parametrize(
    "line",
    [
        "OSError: [Errno 30] Read-only file system: '/opt/a/b.txt'",
        "Error: EROFS: read-only file system, open '/opt/a/b.txt'",
        "GET /upload: open /opt/a/b.txt: read-only file system",
        "/hab/svc/web/run: 3: cannot create /opt/a/b.txt: Read-only file system",
        "java.io.FileNotFoundException: /opt/a/b.txt (Read-only file system)",
        "/app/x.rb:1:in `write': Read-only file system @ rb_sysopen - /opt/a/b.txt (Errno::EROFS)",
        "fopen(/opt/a/b.txt): Failed to open stream: Read-only file system in /app/x.php on line 3",
        '{"level":"error","error":"open /opt/a/b.txt: read-only file system"}',
    ],
)
def test_the_path_is_found_in_the_errors_of_common_languages(line: str) -> None:
    assert find_refused_path(line) == "/opt/a/b.txt"


@pytest.mark.parametrize("line", ["open /opt/a: permission denied", "a/b: Read-only file system"])
def test_other_errors_and_relative_paths_are_ignored(line: str) -> None:
    assert find_refused_path(line) is None


@pytest.mark.parametrize(
    ("path", "setting"),
    [
        ("/opt/a/b.txt", 'writable_paths = ["/opt/a/"]'),
        # Other programs share /var/lib and /var/log, so the parent directory is not suggested.
        ("/var/lib/shop", 'writable_paths = ["/var/lib/shop/"]'),
        ("/var/log/shop.log", 'writable_paths = ["/var/log/shop.log"]'),
        # A path inside the package is declared as data instead.
        (f"{PACKAGE}/app/uploads/a.png", 'data = ["app/uploads/"]'),
        (f"{PACKAGE}/notes.db", 'data = ["notes.db"]'),
        ("/", None),
    ],
)
def test_the_suggestion_never_opens_a_shared_directory(path: str, setting: str | None) -> None:
    assert suggest_setting(path, PACKAGE) == setting
