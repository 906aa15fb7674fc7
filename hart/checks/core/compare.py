"""Compare a check's expectations with what was observed.

A check is a declarative test of a running service (see kinds.py). Its "facts" are the values that
collect.py observed, such as an HTTP status or a file's mode.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator, Mapping, Sequence
from enum import StrEnum
from typing import Any, Final

from msgspec import Struct

from hart.checks.core.kinds import KINDS, Check, ValueType
from hart.config.regex_cost import safe_pattern

CHECK_LINE_MAX: Final = 1000  # Characters of each line that are matched against a pattern.
CHECK_SHOWN_MAX: Final = 200  # Characters of a value that are shown in a report.
ERROR: Final = "error"  # Key of the fact that explains why collection failed.
# Key of a fact that adds context, such as the last output line of a failed command.
HINT: Final = "hint"
# If one of these facts differs, the other facts only describe an error and are not compared.
DECISIVE_FACTS: Final = ("status", "exit_code")


class CheckOutcome(StrEnum):
    PASSED = "passed"
    FAILED = "failed"
    SKIPPED = "skipped"


class Difference(Struct, frozen=True):
    expected: str
    found: str


class CheckResult(Struct, frozen=True, kw_only=True):
    """The outcome of one check.

    `check` is the kind and name from the check file. For a failed check, `expected` and `found`
    describe only the differences. `found` is empty for a passed check, and contains the reason for
    a skipped check.
    """

    check: str
    outcome: CheckOutcome
    expected: str = ""
    found: str = ""
    seconds: float = 0.0

    def row(self) -> dict[str, Any]:
        return {
            "check": self.check,
            "outcome": str(self.outcome),
            "expected": self.expected,
            "found": self.found,
            "seconds": round(self.seconds, 3),
        }


def evaluate_check(check: Check, facts: Mapping[str, object], seconds: float = 0.0) -> CheckResult:
    """Evaluate a check against `facts`, which has the compared keys or an `error`."""
    differences = list(compare(check, facts))
    expected = "; ".join(difference.expected for difference in differences)
    actual = "; ".join(dict.fromkeys(difference.found for difference in differences))
    # Explain a wrong status or exit code with the response body or the last line of output.
    if actual.startswith(DECISIVE_FACTS) and (hint := facts.get(HINT)):
        actual += f": {format_value(hint)}"
    return CheckResult(
        check=check.title,
        outcome=CheckOutcome.FAILED if differences else CheckOutcome.PASSED,
        expected=expected or describe_expectations(check),
        found=actual,
        seconds=seconds,
    )


def describe_expectations(check: Check) -> str:
    """Describe all of a check's expectations."""
    kind = KINDS[check.kind]
    present_text, absent_text = kind.words
    parts = []
    for key, value in check.expected.items():
        if key == kind.presence:
            if len(check.expected) == 1:  # Any other expectation implies that the subject exists.
                parts.append(present_text if value else absent_text)
        elif kind.compared[key] is ValueType.HEADERS:
            parts += [f"{key} {name} {format_value(texts)}" for name, texts in value.items()]
        else:
            parts.append(f"{key} {format_value(value)}")
    return "; ".join(parts)


def compare(check: Check, facts: Mapping[str, object]) -> Iterator[Difference]:
    """Yield all differences, in the order in which the check's kind defines its keys."""
    kind = KINDS[check.kind]
    present_text, absent_text = kind.words
    if ERROR in facts:
        yield Difference(describe_expectations(check), str(facts[ERROR]))
        return
    if kind.presence and facts[kind.presence] is not check.expected[kind.presence]:
        if facts[kind.presence]:
            yield Difference(expected=absent_text, found=present_text)
        else:
            yield Difference(expected=present_text, found=absent_text)
        return
    for key, value_type in kind.compared.items():
        if key in check.expected and key != kind.presence:
            key_differences = list(
                compare_values(key, value_type, check.expected[key], facts.get(key))
            )
            yield from key_differences
            if key_differences and key in DECISIVE_FACTS:
                return


def compare_values(
    key: str, value_type: ValueType, expected: Any, actual: Any
) -> Iterator[Difference]:
    """Yield the differences between the expected and the actual value of one key."""
    match value_type:
        case ValueType.TEXT:
            yield from compare_text(key, expected, actual if isinstance(actual, str) else "")
        case ValueType.HEADERS:
            for name, texts in expected.items():
                if name in actual:
                    yield from compare_text(f"{key} {name}", texts, actual[name])
                else:
                    yield Difference(f"{key} {name}", f"no {key} {name}")
        case ValueType.DATA:
            yield from compare_json(key, expected, actual)
        case ValueType.STATUS:
            if actual != expected and f"{actual // 100}xx" != expected:
                yield Difference(f"{key} {expected}", f"{key} {actual}")
        case ValueType.AMONG | ValueType.EXACTLY:
            missing = set(expected) - set(actual)
            if missing or (value_type is ValueType.EXACTLY and set(actual) - set(expected)):
                yield Difference(f"{key} {format_value(expected)}", f"{key} {format_value(actual)}")
        case _:
            if actual != expected:
                yield Difference(f"{key} {format_value(expected)}", f"{key} {format_value(actual)}")


def compare_text(
    key: str, expected: Mapping[str, Sequence[str]], actual: str
) -> Iterator[Difference]:
    """Yield a difference for each text expectation that is not met.

    `equals` ignores leading and trailing whitespace. `matches` is applied to each line separately.
    """
    for operator, texts in expected.items():
        for text in texts:
            if not TEXT_PREDICATES[operator](text, actual):
                yield Difference(
                    f"{key} {operator} {format_value(text)}",
                    f"{key} {format_value(actual.strip())}",
                )


def matches(pattern: str, text: str) -> bool:
    """Return whether any line matches `pattern`. Very long lines are truncated first."""
    try:
        compiled = safe_pattern(pattern)
    except ValueError:
        # The pattern came from a template. Literal patterns are validated during parsing.
        return False
    # `longest` is the longest input that the pattern can match in a reasonable time.
    max_length = min(compiled.longest, CHECK_LINE_MAX)
    return any(compiled.found_in(line[:max_length]) for line in text.splitlines() or [""])


TEXT_PREDICATES: Final[Mapping[str, Callable[[str, str], bool]]] = {
    "contains": lambda text, actual: text in actual,
    "lacks": lambda text, actual: text not in actual,
    "equals": lambda text, actual: text.strip() == actual.strip(),
    "matches": matches,
}


def compare_json(key: str, expected: Any, actual: Any) -> Iterator[Difference]:
    """Yield the differences between two JSON values.

    An actual object may have extra keys, but lists must have the same length. Because templates
    produce strings, an expected string also matches the equivalent number or boolean.
    """
    if isinstance(expected, Mapping) and isinstance(actual, Mapping):
        for name, value in expected.items():
            if name in actual:
                yield from compare_json(f"{key}.{name}", value, actual[name])
            else:
                yield Difference(f"{key}.{name} {format_value(value)}", f"no {key}.{name}")
    elif isinstance(expected, list) and isinstance(actual, list) and len(expected) == len(actual):
        for number, (value, other) in enumerate(zip(expected, actual, strict=True)):
            yield from compare_json(f"{key}[{number}]", value, other)
    elif not values_equal(expected, actual):
        yield Difference(f"{key} {format_value(expected)}", f"{key} {format_value(actual)}")


def values_equal(expected: Any, actual: Any) -> bool:
    if isinstance(expected, bool) or isinstance(actual, bool):
        return expected is actual or expected == str(actual).lower()
    if expected == actual:
        return True
    return isinstance(actual, (int, float)) and expected == str(actual)


def format_value(value: Any) -> str:
    """Format a value as a single line for a report, truncating it if necessary."""
    if _is_text_expectation(value):
        return ", ".join(
            f"{operator} {format_value(text)}"
            for operator, texts in value.items()
            for text in texts
        )
    if isinstance(value, str) and _needs_no_quotes(value):
        return value
    if isinstance(value, (tuple, set, frozenset)):
        value = list(value)
    text = json.dumps(value, ensure_ascii=False, default=str)
    return text if len(text) <= CHECK_SHOWN_MAX else f"{text[:CHECK_SHOWN_MAX]}…"


def _is_text_expectation(value: object) -> bool:
    """Return whether `value` maps operators such as `contains` to tuples of strings."""
    if not isinstance(value, Mapping) or not value:
        return False
    return all(isinstance(item, tuple) for item in value.values())


def _needs_no_quotes(text: str) -> bool:
    return 0 < len(text) <= CHECK_SHOWN_MAX and text.isprintable() and " " not in text
