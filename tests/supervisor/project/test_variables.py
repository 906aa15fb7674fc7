"""The arguments and files of `stead set`."""

import pytest

from hart.errors import FormatError, UsageError
from supervisor.project import variables


def test_what_looks_like_a_secret_is_one_but_an_address_of_mail_is_not() -> None:
    given = ["MAIL_FROM=shop@example.org", "API_TOKEN=x", "QUEUE=amqp://a:b@c/d", "db.pool=5", "STRIPE"]
    assert variables.sorted_out(given) == (
        {"env.MAIL_FROM": "shop@example.org", "db.pool": "5"},
        {"env.API_TOKEN": "x", "env.QUEUE": "amqp://a:b@c/d"},
        ["env.STRIPE"],
    )


@pytest.mark.parametrize("given", [["GREETING", "Hi"], ["PORT=5000"]])
def test_a_usual_mistake_is_refused(given: list[str]) -> None:
    with pytest.raises(UsageError, match=given[0].partition("=")[0]):
        variables.sorted_out(given)


def test_a_rollback_names_what_it_has_changed() -> None:
    before, after = {"env": {"A": "1", "B": {"secret": "b.v2"}, "C": "3"}}, {"env": {"A": "1", "B": {"secret": "b.v1"}}}
    assert variables.differences(before, after) == ["B", "C"]


def test_a_file_is_read_as_people_write_it() -> None:
    text = '# mail\r\nexport A=1 # one\r\n\r\nB = \'x # y\'\nC="line\\nbreak \\"q\\""\nD=\nE= # none\nF=a#b\nG="two\nlines"\nH=last'
    wanted = {"A": "1", "B": "x # y", "C": 'line\nbreak "q"', "F": "a#b", "G": "two\nlines", "H": "last"}
    assert variables.from_file(text, ".env") == {f"env.{name}": value for name, value in wanted.items()}


def test_an_error_has_the_number_of_a_line_and_not_its_text() -> None:
    with pytest.raises(FormatError, match="line 2") as refused:
        variables.from_file('A=1\nB="hunter2\n', ".env")
    assert "hunter2" not in str(refused.value)


def test_three_former_values_of_a_secret_stay() -> None:
    stored = ["env.OTHER", *(f"env.K.v{number}" for number in range(1, 7))]
    assert variables.unused(stored, {"env": {"K": {"secret": "ring:s.default/env.K.v1"}}}) == ["env.K.v2", "env.K.v3"]
