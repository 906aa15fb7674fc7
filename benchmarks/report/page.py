"""Serialize benchmark results, detect regressions, and render the pages that show them.

This module does no I/O.
"""

from __future__ import annotations

import json
import re
from collections.abc import Collection, Iterator, Mapping
from dataclasses import asdict, dataclass
from typing import Final

from benchmarks.report.figure import Measurement, format_number
from benchmarks.report.headlines import HEADLINES

GENERATED_MARKER: Final = "<!-- `make benchmarks` writes all that follows -->\n"
SUMMARY: Final = re.compile(r"(?<=<!-- summary -->\n).*(?=<!-- end of summary -->)", re.DOTALL)
TABLE_HEADER: Final = (
    "| Measurement | Median | Range | Samples | Goal | CPU time | Load |\n"
    "|---|---|---|---|---|---|---|"
)


@dataclass(frozen=True, slots=True, kw_only=True)
class Result:
    """The result of one benchmark run.

    `processor_s` is the CPU time of all its processes, including the baseline tools. `stolen_s` is
    the CPU steal time. `figures` is the stored name for the measurements.
    """

    title: str
    command: str
    day: str
    machine: str
    elapsed_s: int
    processor_s: int
    stolen_s: int = 0
    commit: str = ""
    figures: tuple[Measurement, ...]


Results = Mapping[str, Result]  # Keyed by benchmark name.


def dumps(results: Results) -> str:
    return (
        json.dumps(
            {name: asdict(result) for name, result in results.items()}, indent=1, ensure_ascii=False
        )
        + "\n"
    )


def loads(text: str) -> dict[str, Result]:
    return {
        name: Result(
            **fields | {"figures": tuple(Measurement(**figure) for figure in fields["figures"])}
        )
        for name, fields in json.loads(text).items()
    }


def describe_regressions(previous: Result | None, current: Result) -> Iterator[str]:
    """Yield a message for each measurement that has regressed or is no longer reported."""
    if previous is None:
        return
    current_by_name = {figure.name: figure for figure in current.figures}
    machine_note = f", on {previous.machine}" if previous.machine != current.machine else ""
    for old in previous.figures:
        if (new := current_by_name.get(old.name)) is None:
            yield f"{old.name}: no longer measured"
        elif new.is_worse_than(old):
            yield (
                f"{old.name}: {format_amount(new.median, new)} at load {new.load:g}; "
                f"previously {format_amount(old.median, old)} at load {old.load:g}{machine_note}"
            )


def format_amount(value: float, figure: Measurement) -> str:
    return f"{format_number(value)} {figure.unit}".strip()


def format_row(figure: Measurement) -> str:
    goals = [
        f"{sign} {format_number(limit)}"
        for sign, limit in (("≤", figure.at_most), ("≥", figure.at_least))
        if limit
    ]
    goal = "".join(goals) + (", **missed**" if figure.misses_goal else "")
    spread = (
        f"{format_number(figure.low)} to {format_number(figure.high)}" if figure.count > 1 else ""
    )
    cells = (
        figure.name,
        format_amount(figure.median, figure),
        spread,
        figure.count,
        goal,
        figure.processor,
        f"{figure.load:g}",
    )
    return f"| {' | '.join(map(str, cells))} |"


def format_section(result: Result) -> str:
    source = f"Measured with `{result.command}` on {result.day}, using {result.machine}."
    if result.elapsed_s:
        source += f" The run took {result.elapsed_s} s and used {result.processor_s} s of CPU time."
    if result.stolen_s:
        source += f" CPU steal time was {result.stolen_s} s."
    return "\n".join(
        [f"## {result.title}", "", source, "", TABLE_HEADER, *map(format_row, result.figures), ""]
    )


def format_summary(results: Results) -> str:
    """Return the table of headlines, and a sentence that says where they were measured."""
    rows, sources = [], set[str]()
    for headline in HEADLINES:
        if (result := results.get(headline.program)) is None:
            continue
        sources.add(f"commit {result.commit} on {result.machine}")
        for figure in result.figures:
            if figure.sides and figure.name.startswith(headline.prefix):
                (ours, theirs), ratio = figure.sides, format_amount(figure.median, figure)
                rows.append(f"| {headline.label} | {ours} | {headline.peer}: {theirs} | {ratio} |")
    header = "| Measurement | Stead | Peer | Ratio |\n|---|---|---|---|"
    source = f"These are medians of {', and '.join(sorted(sources))}."
    return "\n".join(["", header, *rows, "", source, "", ""])


def render_page(page: str, results: Results, names: Collection[str]) -> str:
    """Return the page with its summary, if it has one, and a section for each named benchmark."""
    shown = [result for name, result in results.items() if name in names and result.figures]
    page = SUMMARY.sub(lambda _: format_summary(results), page)
    return "\n".join(
        [
            page[: page.index(GENERATED_MARKER)] + GENERATED_MARKER,
            *map(format_section, shown),
        ]
    )
