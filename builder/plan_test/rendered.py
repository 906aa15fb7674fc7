"""Check rendered templates without building or starting a service."""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from typing import Any

from builder.plan.folder import Folder
from builder.plan.hooks import prepare_for_packaging
from builder.plan.model import Plan
from builder.plan.render import build_example_context
from builder.plan_test.suites import Suite
from hart.checks.core.compare import CheckOutcome, CheckResult, evaluate_check
from hart.checks.core.rendering import render_check
from hart.config.layers import Schema, merge
from hart.template.engine import compile_template
from hart.toml import loads
from steadlib.errors import SteadError


def check_rendered(
    plan: Plan,
    plan_files: Folder,
    suite: Suite,
    binds: Mapping[str, Mapping[str, object]],
    *,
    strict: bool,
) -> Iterator[CheckResult]:
    """Render the plan's templates and yield the result of each check in the suite.

    `binds` holds the exported values and the `ip` of each bound service. Binds that it does not
    list get example values.
    """
    cfg = merge(loads(plan_files.default_toml or "", thing="default.toml"), suite.config)
    if plan_files.schema is not None:
        problems = Schema.load(plan_files.schema, thing=plan.schema_file).check(cfg)
        if problems:
            details = "; ".join(f"{problem.key}: {problem.message}" for problem in problems[:5])
            yield CheckResult(
                check="configuration",
                outcome=CheckOutcome.FAILED,
                expected="accepted by the schema",
                found=details,
            )
            return
    context = {**build_example_context(plan), "cfg": cfg}
    _apply_binds(context, binds)
    files = prepare_for_packaging(plan, plan_files)
    templates = {
        **{f"hooks/{name}": data for name, data in files.hooks.items()},
        **{f"config/{name}": data for name, data in files.config.items()},
    }
    for check in suite.checks:
        try:
            check = render_check(check, context, thing="checks.toml", strict=strict)
            data = templates.get(check.subject)  # The subject is the path of the file to check.
            if data is None:
                yield evaluate_check(check, {"exists": False})
                continue
            hook = check.subject.startswith("hooks/")
            text = compile_template(
                data.decode(),
                name=check.subject,
                strict=strict,
                hook=hook,
                find_partial=None if hook else files.config.get,
            ).render(context)
        except SteadError as error:
            yield CheckResult(
                check=check.title,
                outcome=CheckOutcome.FAILED,
                expected="valid templates",
                found=str(error),
            )
            continue
        yield evaluate_check(
            check, {"exists": True, "content": text, "json": parse_json_or_text(text)}
        )


def _apply_binds(context: Mapping[str, Any], binds: Mapping[str, Mapping[str, object]]) -> None:
    """Replace the example values of bound services in a template context, in place."""
    for name, exports in binds.items():
        if name not in context["bind"]:
            continue
        group = context["bind"][name]
        for member in (group["first"], *group["members"]):
            member["cfg"] = {key: value for key, value in exports.items() if key != "ip"}
            member["sys"] = {**member["sys"], "ip": exports.get("ip", "127.0.0.1")}


def parse_json_or_text(text: str) -> Any:
    """Parse the text as JSON, or return it unchanged if it is not valid JSON."""
    try:
        return json.loads(text)
    except ValueError, RecursionError:
        return text
