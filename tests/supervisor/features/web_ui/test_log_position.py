"""A page that polls for the last lines of a log gets each line once."""

from hypothesis import given
from hypothesis import strategies as st

from supervisor.features.web_ui.log_position import reaches_back, select_unread
from supervisor.model.messages.logs import StreamedLine


def line(at: int, text: str = "same", stream: str = "run") -> StreamedLine:
    return StreamedLine(f"{at:04}", stream, text.encode())


@given(
    st.lists(st.lists(st.tuples(st.booleans(), st.sampled_from(["run", "run2"]))), max_size=8),
    st.integers(1, 5),
)
def test_each_line_is_read_once(batches: list[list[tuple[bool, str]]], first_size: int) -> None:
    """Each new line has a stream, and may share its timestamp with the previous one."""
    log, at = [line(0)], 0
    shown, position = select_unread(log, None)
    for batch in batches:
        for is_later, stream in batch:
            at += is_later
            log.append(line(at, str(len(log)), stream))
        size = first_size
        while size <= len(log) and not reaches_back(log[-size:], position):
            size *= 2
        unread, position = select_unread(log[-size:], position)
        shown += unread
    assert shown == log


def test_lines_are_read_after_the_clock_is_set_back() -> None:
    _, position = select_unread([line(5), line(6)], None)
    assert select_unread([line(5), line(6), line(2)], position)[0] == [line(2)]


def test_late_line_of_the_other_instance_is_read() -> None:
    _, position = select_unread([line(1), line(3)], None)
    late = line(2, stream="run2")
    assert select_unread([line(0, stream="run2"), line(1), late, line(3)], position)[0] == [late]
