"""A test file that `-m` leaves out has no test that it selects."""

import pytest

from tests.selection import may_select

FAST = "not slow and not network and not simulation"
REST = "slow or network or simulation"
PLAIN = "def test_it(): ..."
SOME = f"@pytest.mark.slow\n{PLAIN}\n{PLAIN}"
ALL = f"pytestmark = [pytest.mark.slow, pytest.mark.asyncio]\n{PLAIN}"


@pytest.mark.parametrize(
    ("wanted", "text", "may"),
    [
        (FAST, PLAIN, True),
        (FAST, SOME, True),
        (FAST, ALL, False),
        (REST, PLAIN, False),
        (REST, f'pytestmark = pytest.mark.usefixtures("storage")\n{PLAIN}', True),
        (REST, "def test_it(storage: str): ...", True),
        (FAST, "def test_it(storage: str): ...", True),
        (REST, SOME, True),
        (REST, ALL, True),
        (
            FAST,
            f"pytestmark = [\n    pytest.mark.slow,  # why\n    pytest.mark.asyncio,\n]\n{PLAIN}",
            False,
        ),
        ("not slow", ALL, False),
        ("slow and not long", ALL, True),
        ("asyncio and not slow", ALL, True),  # a mark that others may add
    ],
)
def test_a_file_is_read_where_a_test_may_have_the_marks(wanted: str, text: str, may: bool) -> None:
    """Marks of single tests are theirs alone."""
    assert may_select(wanted, text) is may


@pytest.mark.slow  # only then the tests are handed out by groups
def test_the_group_that_keeps_tests_together_is_in_their_names(
    request: pytest.FixtureRequest,
) -> None:
    assert request.node.nodeid.endswith("@selection") == request.config.getoption(
        "loadgroup", default=False
    )
