"""The tutorials and the README's tour are run as a person would type them.

Every `sh` block in order in one shell; every `text` block must show.
"""

import socket
from pathlib import Path

import pytest

from tests.support.fleet.demo_stages import running_under
from tests.support.paths import PROJECT
from tests.support.tutorials import WITH_HOSTS, blocks, missing, type_page, typed

TUTORIALS = sorted({*(PROJECT / "docs" / "tutorials").glob("*.md")} - {WITH_HOSTS})


def test_an_expected_line_that_is_not_shown_is_found() -> None:
    """The check itself: order matters, `…` stands for anything, white space does not matter."""
    assert missing(["a … c", "d"], ["x", "a  b c", "d"]) == []
    assert missing(["d", "a … c"], ["a b c", "d"]) == ["a … c"]
    assert missing(["e"], ["d"]) == ["e"]


@pytest.mark.slow
def test_the_tour_of_the_readme_works_typed_at_once(tmp_path: Path) -> None:
    """No line waits for a person: the servers are asked the moment they were started. Only the
    depot's port is another one.
    """
    (tour,) = (
        body for body, _ in blocks((PROJECT / "README.md").read_text()) if "stead plan init" in body
    )
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        port = probe.getsockname()[1]
    assert tour.count("stead depot serve ") == 1
    script = (
        "set -eu\n"
        + tour.replace("stead depot serve ", f"stead depot serve --port {port} ")
        + "\nwait\n"
    )
    code, shown = typed(script, tmp_path, timeout_s=90, STEAD_DEPOT_URL=f"http://127.0.0.1:{port}")
    assert code == 0, shown
    expected = [
        "building me/hello/0.1.0/… for …",
        "…, in channel stable",
        "hello …up ready yes healthy …",
        "… Hello, world",
        "stopped hello",
    ]
    assert not missing(expected, shown.splitlines()), shown
    assert not running_under(tmp_path), "left running"


@pytest.mark.slow
@pytest.mark.timeout(400)
@pytest.mark.parametrize("page", TUTORIALS, ids=lambda page: page.stem)
def test_a_tutorial_does_what_it_says(page: Path, tmp_path: Path) -> None:
    """Typed from top to bottom in an empty folder, which is also the home directory."""
    type_page(page, tmp_path, timeout_s=300)
