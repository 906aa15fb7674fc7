"""Compile a template's syntax tree to a Python function.

The generated source consists only of fixed keywords, numbered variables and references to a table
of constants. It never contains text from the template or from a value. Each scope becomes a set of
local variables, so `../x` and block parameters have no runtime cost. At depth 1, `c1` is the value,
`i1` its index, `k1` its key and `l1` the last index.

Strict templates resolve paths with `need`, which raises an error for an undefined path. Only the
`lookup` helper tolerates one. Lenient templates use `walk`, which returns MISSING.

In a strict hook, a value from outside the package must be quoted with the `sh` helper or contain no
shell metacharacters. `{{{x}}}` disables this check.

See runtime.py for lookups, vocabulary.py for helpers and engine.py for error messages.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Callable
from typing import Any, Final

from hart.template import runtime
from hart.template.nodes import Block, Body, Expression, HelperCall, Literal, Output, Path, Text
from hart.template.parser import BLOCK_HELPERS, TESTS
from hart.template.runtime import DataError, HelperError, RenderBudget, scalar, show
from hart.template.scope import ROOT, FrameKind, Scope, ScopeSlot, is_foreign, resolve
from hart.template.shell import inner_scope, inside_comment, inside_quotes, is_quoted
from hart.template.source import TemplateSource
from hart.template.vocabulary import HELPERS, Helper, shell_word
from steadlib.spelling import find_nearest

Render = Callable[[RenderBudget, Any], list[str]]
Keys = tuple[str, ...]
# Text without shell metacharacters, such as `8080` or `/var/lib/app`.
SAFE_IN_SHELL = re.compile(r"[A-Za-z0-9_@%+=:,./-]*")


def compile_body(
    source: TemplateSource, body: Body, *, strict: bool, hook: bool
) -> tuple[Render, list[Expression], frozenset[Keys]]:
    """Compile a template body, and return (render function, sites, root paths).

    The sites are the expressions that runtime errors refer to by index. The root paths are the
    parts of the context that the template may read. Raise TemplateError for an unknown name or a
    wrong number of arguments.
    """
    compiler = _Compiler(source, strict=strict, guarded=strict and hook)
    compiler.body(body, (ROOT,), 1)
    lines = [
        "def render(budget, c0):",
        " out = []",
        " add = out.append",
        *compiler.lines,
        " return out",
    ]
    code = compile("\n".join(lines), "<template>", "exec", dont_inherit=True, optimize=2)
    namespace: dict[str, Any] = compiler.constants
    namespace.update(RUNTIME)
    exec(code, namespace)  # noqa: S102  The source contains no template text.
    return namespace["render"], compiler.sites, frozenset(compiler.roots)


def call(budget: RenderBudget, site: int, helper: Helper, *arguments: Any) -> Any:
    """Run a helper, converting a HelperError to a DataError that records the site."""
    try:
        return helper.run(budget, *arguments)
    except HelperError as error:
        raise DataError(site, error.cause, next=error.next) from None
    except DataError as data_error:
        raise DataError(site, data_error.cause, next=data_error.next) from None


def guard(value: Any, budget: RenderBudget, site: int) -> str:
    """Format an external value in a strict hook, or raise DataError if it needs quoting."""
    text = value if type(value) is str else show(value, budget, site)
    if SAFE_IN_SHELL.fullmatch(text):
        return text
    raise DataError(
        site,
        "the value has characters that the shell would interpret",
        next="quote it: {{sh …}}, outside of other quotes",
    )


def guard_quoted(value: Any, budget: RenderBudget, site: int) -> str:
    """Apply `sh` inside shell quotes, rejecting a value that needs quoting.

    The quotes that `sh` adds give no protection inside other quotes.
    """
    text = shell_word(budget, value)
    if not text or text == scalar(value):
        return text
    if isinstance(value, list):
        words = [scalar(item) for item in value]
        if text == shlex.join(words) == " ".join(words):  # No item needed quoting.
            return text
    raise DataError(
        site,
        "the value needs the quotes of sh, which protect nothing inside other quotes",
        next="take away the quotes around it",
    )


def guard_comment(value: Any, budget: RenderBudget, site: int) -> str:
    """Apply `sh` in a shell comment, rejecting a newline that would end the comment."""
    text = shell_word(budget, value)
    if "\n" in text:
        raise DataError(
            site,
            "the value has a line break, and what follows it would be run",
            next="take it out of the comment",
        )
    return text


RUNTIME: Final[dict[str, Any]] = {
    "__builtins__": {},
    "call": call,
    "each": runtime.each,
    "each_alive": runtime.each_alive,
    "guard": guard,
    "guard_comment": guard_comment,
    "guard_quoted": guard_quoted,
    "need": runtime.need,
    "section": runtime.section,
    "show": show,
    "str": str,
    "truth": runtime.truth,
    "truth_or_zero": runtime.truth_or_zero,
    "type": type,
    "walk": runtime.walk,
    "MISSING": runtime.MISSING,
}


class _Compiler:
    """Generates the source of a render function, which accumulates in `lines`.

    `body`, `block` and `loop` append statements. `output`, `value`, `path`, `subject` and `test`
    return Python source for a part of the template.
    """

    def __init__(self, source: TemplateSource, *, strict: bool, guarded: bool) -> None:
        self.source = source
        self.strict = strict
        self.guarded = guarded  # Whether external values are checked for shell metacharacters.
        self.lines: list[str] = []
        self.constants: dict[str, object] = {}
        self.known: dict[tuple[type, Any], str] = {}  # The variable name of each constant.
        self.sites: list[Expression] = []
        self.roots: set[Keys] = set()
        self.at_root = {0}  # The depths of the open scopes whose value may be the root context.

    def constant(self, value: Any) -> str:
        """Return the variable name for a constant. Equal values share a name."""
        key = (type(value), value)
        name = self.known.get(key)
        if name is None:
            name = self.known[key] = f"K{len(self.known)}"
            self.constants[name] = value
        return name

    def site(self, expression: Expression) -> int:
        """Register an expression, and return the index by which runtime errors refer to it."""
        self.sites.append(expression)
        return len(self.sites) - 1

    def body(self, body: Body, scope: Scope, indent: int) -> None:
        """Emit the statements for a list of nodes, or `pass` if it is empty."""
        padding = " " * indent
        if not body:
            self.lines.append(f"{padding}pass")
        for node in body:
            if isinstance(node, Text):
                self.lines.append(f"{padding}add({self.constant(node.value)})")
            elif isinstance(node, Output):
                self.lines.append(padding + self.output(node, scope))
            else:
                self.block(node, scope, indent, "if")

    def output(self, node: Output, scope: Scope) -> str:
        """Return the Python statement that appends the value of an output tag."""
        expression = node.expression
        if isinstance(expression, HelperCall) and expression.name == "log":
            for argument in expression.arguments:
                self.value(argument, scope)  # The argument is compiled only to report errors in it.
            return "pass"
        if isinstance(expression, Literal):
            return f"add({self.constant(scalar(expression.value))})"
        if self.guarded and not node.raw and is_foreign(expression, scope):
            if not is_quoted(expression):
                return (
                    f"add(guard({self.value(expression, scope)}, budget, {self.site(expression)}))"
                )
            for is_inside, guard_name in (
                (inside_quotes, "guard_quoted"),
                (inside_comment, "guard_comment"),
            ):
                if is_inside(self.source, node.at):
                    value = self.value(self.checked(expression).arguments[0], scope)
                    return f"add({guard_name}({value}, budget, {self.site(expression)}))"
        value = self.value(expression, scope)
        return f"add(v if type(v := {value}) is str else show(v, budget, {self.site(expression)}))"

    def value(self, expression: Expression, scope: Scope, *, optional: bool = False) -> str:
        """Return the Python source that evaluates a template expression."""
        if isinstance(expression, Literal):
            return self.constant(expression.value)
        if isinstance(expression, Path):
            return self.path(expression, scope)
        checked = self.checked(expression)
        helper = self.constant(HELPERS[checked.name])
        arguments = [self.value(argument, scope) for argument in checked.arguments]
        return f"call(budget, {self.site(expression)}, {', '.join([helper, *arguments])})"

    def checked(self, expression: HelperCall) -> HelperCall:
        """Validate a call's helper name and arguments, and return the call to compile."""
        helper = HELPERS.get(expression.name)
        if helper is None:
            if expression.name in BLOCK_HELPERS:
                raise self.source.error(
                    expression.at,
                    f"{expression.name} is a block helper",
                    next=f"{{{{#{expression.name} …}}}}",
                )
            raise self.source.error(
                expression.at,
                f"there is no helper {expression.name!r}",
                next=near(expression.name, [*HELPERS, "log"]),
            )
        argument_count = len(expression.arguments)
        has_extra_arguments = helper.most is not None and argument_count > helper.most
        if argument_count < helper.least or (has_extra_arguments and self.strict):
            expected = f"{helper.least} or more" if helper.most is None else str(helper.least)
            raise self.source.error(
                expression.at, f"{helper.name} takes {expected} values, not {argument_count}"
            )
        if expression.hash and self.strict:
            argument_name, _value = expression.hash[0]
            raise self.source.error(
                expression.at, f"{helper.name} takes no argument {argument_name}="
            )
        # Lenient templates ignore extra arguments, as Habitat does.
        if has_extra_arguments:
            return HelperCall(
                expression.name, expression.arguments[: helper.most], (), expression.at
            )
        return expression

    def path(self, path: Path, scope: Scope) -> str:
        """Return the Python source that looks up a path, such as `cfg.port` or `@index`."""
        target = resolve(path, scope)
        if target is None:
            if self.strict:
                raise self.source.error(
                    path.at,
                    f"{path.text} is not defined here",
                    next="@index, @key, @first and @last belong to each",
                )
            return "MISSING"
        if target.overshot and self.strict:
            raise self.source.error(
                path.at,
                f"{path.text} goes further out than the template is nested",
                next="@root starts at the outside",
            )
        depth = target.frame.depth
        if depth in self.at_root:
            self.roots.add(target.keys)
        first_index = 1 if target.frame.kind is FrameKind.ALIVE else 0
        match target.slot:
            case ScopeSlot.VALUE:
                start = f"c{depth}"
            case ScopeSlot.KEY:
                start = f"k{depth}"
            case ScopeSlot.INDEX:
                start = f"i{depth}"
            case ScopeSlot.FIRST:
                return f"(i{depth} == {self.constant(first_index)})"
            case ScopeSlot.LAST:
                return f"(i{depth} == l{depth})"
        if not target.keys:
            return start
        keys = self.constant(target.keys)
        if self.strict:
            return f"need({start}, {keys}, {self.site(path)})"
        return f"walk({start}, {keys})"

    def block(self, block: Block, scope: Scope, indent: int, keyword: str) -> None:
        """Emit the statements for a block. `keyword` is `elif` for a chained condition."""
        self.check(block)
        padding = " " * indent
        if block.helper == "raw":
            self.body(block.body, scope, indent)
            return
        if block.inverted and block.helper not in ("if", "unless"):
            self.lines.append(f"{padding}{keyword} not truth({self.subject(block, scope)}):")
            self.body(block.body, scope, indent + 1)
        elif block.helper in ("if", "unless") or block.helper in TESTS:
            self.lines.append(f"{padding}{keyword} {self.test(block, scope)}:")
            self.body(block.body, scope, indent + 1)
        elif block.helper == "with":
            depth = len(scope)
            self.lines.append(f"{padding}if truth(c{depth} := {self.subject(block, scope)}):")
            self.body(block.body, inner_scope(block, scope), indent + 1)
        else:
            self.loop(block, scope, indent)
        if block.inverse is None:
            return
        only_child = block.inverse[0] if len(block.inverse) == 1 else None
        if (
            isinstance(only_child, Block)
            and only_child.chained
            and (only_child.helper in ("if", "unless") or only_child.helper in TESTS)
        ):
            self.block(only_child, scope, indent, "elif")
        else:
            self.lines.append(f"{padding}else:")
            self.body(block.inverse, scope, indent + 1)

    def subject(self, block: Block, scope: Scope) -> str:
        """Return the Python source of the value that a block tests, enters or iterates over."""
        if block.helper in TESTS:
            return self.value(
                HelperCall(block.helper, block.arguments, block.hash, block.at), scope
            )
        return self.value(block.arguments[0], scope)

    def test(self, block: Block, scope: Scope) -> str:
        """Return the Python condition for `if`, `unless`, or a test block such as `eq`."""
        include_zero = next((value for name, value in block.hash if name == "includeZero"), None)
        is_zero_true = isinstance(include_zero, Literal) and include_zero.value is True
        truth = "truth_or_zero" if is_zero_true else "truth"
        # `unless` and `{{^…}}` each negate the condition, and together they cancel out.
        is_negated = (block.helper == "unless") != block.inverted
        negation = "not " if is_negated else ""
        return f"{negation}{truth}({self.subject(block, scope)})"

    def loop(self, block: Block, scope: Scope, indent: int) -> None:
        """Emit the loop for `each`, `eachAlive` or a section.

        The loop is wrapped in an `if` that tests the number of iterations.
        """
        padding = " " * indent
        depth = len(scope)
        weight = max(len(block.body), 1)  # The cost of one iteration in the render budget.
        subject = self.subject(block, scope)
        if block.helper is None:
            iterations = f"section({subject}, {self.current(scope)}, budget, {weight})"
        else:
            name = "each_alive" if block.helper == "eachAlive" else "each"
            iterations = f"{name}({subject}, budget, {weight}, {self.site(block.arguments[0])})"
        last_index = (
            f"n{depth}" if block.helper == "eachAlive" else f"n{depth} - {self.constant(1)}"
        )
        self.lines += [
            f"{padding}n{depth}, t{depth} = {iterations}",
            f"{padding}if n{depth}:",
            f"{padding} l{depth} = {last_index}",
            f"{padding} for i{depth}, k{depth}, c{depth} in t{depth}:",
        ]
        # A section whose value is true keeps the value of the enclosing scope.
        if block.helper is None and depth - 1 in self.at_root:
            self.at_root.add(depth)
        self.body(block.body, inner_scope(block, scope), indent + 2)
        self.at_root.discard(depth)

    def current(self, scope: Scope) -> str:
        """Return the variable that holds the value of the innermost scope."""
        return f"c{scope[-1].depth}"

    def check(self, block: Block) -> None:
        """Validate a block's arguments. Lenient templates may pass extras, as in Habitat."""
        name = block.helper
        argument_count = len(block.arguments)
        if name in TESTS:
            return  # The arguments of test helpers are validated by `checked`.
        expected_count = 0 if name == "raw" else 1
        if argument_count < expected_count or (argument_count > expected_count and self.strict):
            hint = "combine tests with (and a b) or (or a b)" if name in ("if", "unless") else ""
            if expected_count:
                cause = f"{name} takes {expected_count} value, not {argument_count}"
            else:
                cause = "raw takes no values"
            raise self.source.error(block.at, cause, next=hint)
        if self.strict:
            for key, _value in block.hash:
                is_supported = key == "includeZero" and name in ("if", "unless")
                if not is_supported:
                    raise self.source.error(block.at, f"{name} takes no argument {key}=")


def near(name: str, known: list[str]) -> str:
    """Suggest the closest helper name, or list all helpers if none is close."""
    nearest = find_nearest(name, known)
    return f"did you mean {nearest}?" if nearest else f"helpers: {', '.join(sorted(known))}"
