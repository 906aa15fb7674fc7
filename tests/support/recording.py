"""Record the demo in a terminal, as the README's animated image: `make recording`."""

import os
import sys
from collections.abc import Iterator
from html import escape
from itertools import groupby

import pyte

from tests.support.paths import PROJECT
from tests.support.terminal import watch_program

COLUMNS, ROWS = 100, 24
CELL_WIDTH, CELL_HEIGHT, MARGIN = 8.4, 19, 14
SPEED = 2
PAUSE_MAX_S = 1.5  # Longer silences, such as a download, are shortened to this.
FRAME_MIN_S = 0.05  # Output that arrives together forms one frame.
FINAL_PAUSE_S = 8
COLORS = {"red": "#ff7b72", "green": "#7ee787", "brown": "#e3b341", "cyan": "#79c0ff"}


def render_line(screen: pyte.Screen, row: int) -> str:
    cells = [screen.buffer[row][column] for column in range(len(screen.display[row].rstrip()))]
    spans = []
    for (color, is_bold), run in groupby(cells, key=lambda cell: (cell.fg, cell.bold)):
        style = f' fill="{COLORS[color]}"' if color in COLORS else ""
        style += ' font-weight="bold"' if is_bold else ""
        text = escape("".join(cell.data for cell in run), quote=False)
        spans.append(f"<tspan{style}>{text}</tspan>" if style else text)
    return "".join(spans)


def record() -> Iterator[tuple[float, list[str]]]:
    """Yield each screen of the demo, with the time for which it is to be shown."""
    command = [sys.executable, str(PROJECT / "examples/demo/demo.py")]
    shown_s, lines = 0.0, [""] * ROWS
    for elapsed_s, screen in watch_program(command, COLUMNS, ROWS, os.environ):
        if elapsed_s - shown_s >= FRAME_MIN_S and any(lines):
            yield min((elapsed_s - shown_s) / SPEED, PAUSE_MAX_S), lines
        shown_s, lines = elapsed_s, [render_line(screen, row) for row in range(ROWS)]
    yield FINAL_PAUSE_S, lines


def render_animation(frames: list[tuple[float, list[str]]]) -> str:
    """Return an SVG image that moves a strip of frames past its window. Each line occurs once."""
    width, height = round(COLUMNS * CELL_WIDTH) + 2 * MARGIN, ROWS * CELL_HEIGHT + 2 * MARGIN
    total_s = sum(duration_s for duration_s, _ in frames)
    numbers: dict[str, int] = {}
    keyframes, strip, start_s = [], [], 0.0
    for index, (duration_s, lines) in enumerate(frames):
        keyframes.append(f"{start_s / total_s:.3%}{{transform:translateX({-index * width}px)}}")
        start_s += duration_s
        uses = "".join(
            f'<use href="#l{numbers.setdefault(line, len(numbers))}" y="{row * CELL_HEIGHT}"/>'
            for row, line in enumerate(lines, start=1)
            if line
        )
        strip.append(f'<g transform="translate({index * width + MARGIN} {MARGIN / 2})">{uses}</g>')
    texts = (f'<text id="l{number}">{line}</text>' for line, number in numbers.items())
    return "\n".join(
        [
            f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {width} {height}">',
            "<style>text{font:14px ui-monospace,Menlo,monospace;white-space:pre}",
            f"#strip{{animation:play {total_s:.1f}s step-end infinite}}",
            f"@keyframes play{{{''.join(keyframes)}}}</style>",
            f'<rect width="{width}" height="{height}" rx="8" fill="#0d1117"/>',
            *("<defs>", *texts, "</defs>"),
            *('<g id="strip" fill="#e6edf3">', *strip, "</g>"),
            "</svg>\n",
        ]
    )


if __name__ == "__main__":
    (PROJECT / "docs/images/demo.svg").write_text(render_animation(list(record())))
