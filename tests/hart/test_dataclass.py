"""Classes made by hart.dataclass behave as those of the standard library, and cost less to define."""

from __future__ import annotations

import copy
import dataclasses
import inspect
import pickle
import subprocess
import sys
from dataclasses import FrozenInstanceError
from typing import ClassVar

import pytest

from hart.dataclass import KW_ONLY, UNCOMPILED_CALLS, dataclass, field, fields, replace


def defined(decorator, field, **options):
    @decorator(**options)
    class Point:
        """A place."""

        x: int
        y: int = 2
        tags: list = field(default_factory=list)
        secret: str = field(default="s", repr=False)
        note: str = field(default="", compare=False)
        fixed: int = field(default=7, init=False)
        late: int = field(init=False)
        UNIT: ClassVar[str] = "m"

        def __post_init__(self):
            object.__setattr__(self, "late", self.x + 1)

    return Point


def parameters(cls):
    return [(each.name, each.kind) for each in inspect.signature(cls).parameters.values()]


@dataclass(frozen=True, slots=True)
class Kept:
    name: str
    size: int = 0


@dataclass(frozen=True)
class Open:
    name: str


@dataclass(frozen=True, slots=True, kw_only=True)
class More(Kept):
    extra: int = 1


@pytest.mark.parametrize(
    "options", [{}, {"frozen": True}, {"slots": True}, {"frozen": True, "slots": True}, {"kw_only": True}, {"order": True}]
)
@pytest.mark.parametrize("field", [field, dataclasses.field])
def test_it_behaves_as_the_standard_library_does(options, field):
    ours, theirs = defined(dataclass, field, **options), defined(dataclasses.dataclass, dataclasses.field, **options)  # noqa: TID251
    assert parameters(ours) == parameters(theirs)
    first, second = ours(x=1, tags=["a"]), theirs(x=1, tags=["a"])
    assert repr(first) == repr(second)
    assert dataclasses.asdict(first) == dataclasses.asdict(second)
    assert first == ours(x=1, tags=["a"], note="other") != ours(x=2, tags=["a"])
    assert first != second
    assert dataclasses.replace(first, x=5).late == replace(first, x=5).late == 6
    assert repr(replace(first, y=3)) == repr(dataclasses.replace(second, y=3))
    assert [(each.name, each.type) for each in fields(ours)] == [(each.name, each.type) for each in dataclasses.fields(theirs)]
    assert list(map(repr, dataclasses.fields(ours))) == list(map(repr, dataclasses.fields(theirs)))
    assert [hasattr(ours, each.name) for each in fields(ours)] == [hasattr(theirs, each.name) for each in fields(ours)]
    assert ours(x=1).tags is not ours(x=1).tags
    assert ours.__match_args__ == theirs.__match_args__
    assert hasattr(first, "__dict__") == hasattr(second, "__dict__")
    assert (ours.__hash__ is None) == (theirs.__hash__ is None)
    with pytest.raises(TypeError, match="missing 1 required"):
        ours()
    if "order" in options:
        assert first < ours(x=2)
        assert min(ours(x=3), ours(x=2)).x == 2


def test_a_frozen_one_is_a_key_and_refuses_changes():
    kept = Kept("a")
    assert {kept: 1}[Kept("a", 0)] == 1
    for change in (lambda: setattr(kept, "name", "b"), lambda: delattr(kept, "name"), lambda: setattr(kept, "other", 1)):
        with pytest.raises(FrozenInstanceError):
            change()


@pytest.mark.parametrize("value", [Kept("a", 3), Open("b"), More("c", extra=2)])
def test_copies_and_pickles_are_equal(value):
    assert copy.copy(value) == copy.deepcopy(value) == pickle.loads(pickle.dumps(value)) == value


def test_a_subclass_adds_its_fields():
    assert repr(More("a", 1, extra=2)) == "More(name='a', size=1, extra=2)"
    assert More("a") != Kept("a")


def test_methods_of_the_class_are_kept():
    @dataclass(frozen=True)
    class Own:
        x: int

        def __repr__(self):
            return "own"

        def __eq__(self, other):
            return True

        def __hash__(self):
            return 1

    assert repr(Own(1)) == "own"
    assert Own(1) == Own(2)
    assert hash(Own(1)) == 1


def test_fields_after_the_mark_are_given_by_name():
    @dataclass
    class Marked:
        x: int = 0
        _: KW_ONLY
        y: int

    assert parameters(Marked) == [("x", inspect.Parameter.POSITIONAL_OR_KEYWORD), ("y", inspect.Parameter.KEYWORD_ONLY)]


def test_a_default_that_instances_would_share_is_refused():
    with pytest.raises(ValueError, match="mutable default for field tags"):
        dataclass(type("Shared", (), {"__annotations__": {"tags": "list"}, "tags": []}))


def test_the_standard_library_sees_the_fields_of_a_subclass_and_of_its_base():
    assert dataclasses.asdict(Kept("a")) == {"name": "a", "size": 0}
    assert dataclasses.asdict(More("a")) == {"name": "a", "size": 0, "extra": 1}


def test_classes_are_defined_and_used_without_the_standard_library():
    code = "import sys; from hart.dataclass import replace; from hart.ident import Ident; hash(replace(Ident('a', 'b'), name='c'))"
    subprocess.run([sys.executable, "-c", f"{code}; assert 'dataclasses' not in sys.modules"], check=True, timeout=60)


def outcome(cls, args, kwargs):
    try:
        return dataclasses.astuple(cls(*args, **kwargs))
    except TypeError as error:
        return str(error).partition("__init__")[2]


@pytest.mark.parametrize("options", [{}, {"frozen": True, "slots": True}, {"kw_only": True}])
def test_the_first_instances_are_made_as_the_later_ones(options):
    """Until `__init__` is compiled, other code assigns the fields."""
    theirs = defined(dataclasses.dataclass, dataclasses.field, **options)  # noqa: TID251
    for args in [(), (1,), (1, 3, ["a"]), (1, 2, [], "s", "n", 6)]:
        for kwargs in [{}, {"x": 4}, {"y": 5, "note": "n"}, {"fixed": 1}, {"x": 1, "other": 1}]:
            ours = defined(dataclass, field, **options)
            assert [outcome(ours, args, kwargs) for _ in range(UNCOMPILED_CALLS + 2)] == [outcome(theirs, args, kwargs)] * (
                UNCOMPILED_CALLS + 2
            )
            assert inspect.isfunction(vars(ours)["__init__"])


@pytest.mark.parametrize("name", ["x", "y"])
def test_an_attribute_without_an_annotation_stays_in_a_subclass_that_inherits_its_name(name):
    def derived(decorator):
        base = decorator(type("Base", (), {"__annotations__": {"x": int, "y": int}, "y": 2}))
        return decorator(type("Derived", (base,), {name: 5}))

    assert getattr(derived(dataclass), name) == getattr(derived(dataclasses.dataclass), name) == 5  # noqa: TID251
