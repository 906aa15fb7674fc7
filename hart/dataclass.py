"""`dataclass`, `field`, `fields` and `replace` as in the standard library, but without its import, and a class is defined much faster.

The standard library compiles up to seven functions for each class, which was half of a supervisor's import time, and it imports `inspect`,
which is a tenth of a short command. Here only `__init__` is compiled, when it is used often. The functions of `dataclasses`, copies and
type checkers see an ordinary dataclass. No `InitVar`; `ClassVar` and `KW_ONLY` are recognized by these names.
"""

from __future__ import annotations

from functools import partial
from operator import attrgetter
from reprlib import recursive_repr

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import Any, Final

__all__ = ["KW_ONLY", "dataclass", "field", "fields", "replace", "shallow_dict"]

UNSET: Final[Any] = object()
UNCOMPILED_CALLS: Final = 20  # of a class's `__init__`: together they take about as long as compiling it

if TYPE_CHECKING:
    from dataclasses import KW_ONLY, dataclass, field, fields, replace  # noqa: TID251
else:
    KW_ONLY = "KW_ONLY"

    def dataclass(
        cls: type | None = None,
        /,
        *,
        frozen: bool = False,
        order: bool = False,
        repr: bool = True,  # noqa: A002  the name in the standard library
        slots: bool = False,
        kw_only: bool = False,
    ) -> Any:
        def make(cls: type) -> type:
            declared = _declared(cls, kw_only=kw_only)
            added = _methods(declared, frozen=frozen, order=order, shown=repr)
            added = {name: value for name, value in added.items() if cls.__dict__.get(name) is None}
            return _with_slots(cls, declared, added) if slots else _with(cls, declared, added)

        return make if cls is None else make(cls)

    def field(**settings: Any) -> _Field:
        return _Field(**settings)

    def fields(value: Any) -> tuple[_Field, ...]:
        return _fields(value)

    def replace(value: Any, /, **changes: Any) -> Any:
        return _replace(value, **changes)


def shallow_dict(value: Any) -> dict[str, Any]:
    """The fields by name, as `asdict` of the standard library, but not copied: a tenth of its time."""
    return {each.name: getattr(value, each.name) for each in _fields(value)}


class _Field:
    __slots__ = ("compare", "default", "default_factory", "init", "kw_only", "name", "repr", "type")

    def __init__(
        self,
        *,
        default: Any = UNSET,
        default_factory: Any = UNSET,
        init: bool = True,
        repr: bool = True,  # noqa: A002  the name in the standard library
        compare: bool = True,
    ) -> None:
        self.default, self.default_factory, self.init, self.repr, self.compare = default, default_factory, init, repr, compare
        self.name, self.type, self.kw_only = "", "", False

    @property
    def has_default(self) -> bool:
        return self.default is not UNSET or self.default_factory is not UNSET


def _fields(value: Any) -> tuple[_Field, ...]:
    declared: tuple[_Field, ...] = value.__declared__
    return declared


def _replace(value: Any, /, **changes: Any) -> Any:
    for each in value.__declared__:
        if each.init and each.name not in changes:
            changes[each.name] = getattr(value, each.name)
    return value.__class__(**changes)


def _declared(cls: type, *, kw_only: bool) -> tuple[_Field, ...]:
    """The fields of the bases, then those of the class."""
    found = {each.name: each for base in cls.__mro__[-2:0:-1] for each in getattr(base, "__declared__", ())}
    values = {name: value for base in cls.__mro__[-2::-1] for name, value in base.__dict__.items()}
    for name, annotation in cls.__annotations__.items():
        text = annotation if isinstance(annotation, str) else repr(annotation)
        if "KW_ONLY" in text:
            kw_only = True
        elif not text.startswith(("ClassVar", "typing.ClassVar")):
            each = found[name] = _field_of(values[name]) if name in values else _Field()
            each.name, each.type, each.kw_only = name, annotation, kw_only
            if each.default.__class__.__hash__ is None:
                raise ValueError(f"mutable default for field {name} of {cls.__name__}: use default_factory")
    return tuple(found.values())


def _field_of(value: Any) -> _Field:
    """The field for what a class has under its name."""
    if isinstance(value, _Field):
        return value
    if type(value).__module__ == "dataclasses":  # of `dataclasses.field`, so the import costs nothing
        from dataclasses import MISSING

        return _Field(**{name: getattr(value, name) for name in _SETTINGS if getattr(value, name) is not MISSING})
    return _Field() if type(value).__name__ == "member_descriptor" else _Field(default=value)  # the slot of a base is no default


_SETTINGS: Final = ("default", "default_factory", "init", "repr", "compare")


def _with(cls: type, declared: tuple[_Field, ...], added: dict[str, Any]) -> type:
    """The class itself. A default takes the place of its `field(…)`."""
    for each in declared:
        if each.name not in cls.__dict__ or each.name not in cls.__annotations__:
            continue
        if each.default is UNSET:
            delattr(cls, each.name)
        else:
            setattr(cls, each.name, each.default)
    for name, value in added.items():
        setattr(cls, name, value)
        if isinstance(value, _Init):
            value.__set_name__(cls, name)
    return cls


def _with_slots(cls: type, declared: tuple[_Field, ...], added: dict[str, Any]) -> type:
    """A copy of the class: slots cannot be added to one that exists."""
    names = [each.name for each in declared]
    inherited = {slot for base in cls.__mro__[1:] for slot in base.__dict__.get("__slots__", ())}
    dropped = {*names, "__dict__", "__weakref__"}
    body = {name: value for name, value in cls.__dict__.items() if name not in dropped} | added
    body |= {"__slots__": tuple(name for name in names if name not in inherited), "__qualname__": cls.__qualname__}
    made: type = type(cls)(cls.__name__, cls.__bases__, body)
    return made


class _Standard:
    """An attribute that `dataclasses` reads, until it is needed: the standard library then makes it, for a class with the same fields."""

    def __init__(self, name: str) -> None:
        self.name = name

    def __get__(self, instance: Any, owner: type) -> Any:
        import dataclasses

        body: dict[str, Any] = {"__doc__": "Else the standard library writes the signature here, slowly.", "__annotations__": {}}
        for each in _fields(owner):
            settings = {name: getattr(each, name) for name in _SETTINGS if getattr(each, name) is not UNSET}
            body[each.name], body["__annotations__"][each.name] = dataclasses.field(**settings, kw_only=each.kw_only), each.type
        twin: type = dataclasses.dataclass(init=False, repr=False, eq=False)(type(owner.__name__, (), body))  # noqa: TID251
        setattr(owner, self.name, found := getattr(twin, self.name))
        return found


def _methods(declared: tuple[_Field, ...], *, frozen: bool, order: bool, shown: bool) -> dict[str, Any]:
    methods: dict[str, Any] = {
        "__declared__": declared,
        "__compared__": _values([each.name for each in declared if each.compare]),
        "__init__": _Init(frozen=frozen),
        "__match_args__": tuple(each.name for each in declared if each.init and not each.kw_only),
        **_OF_ALL,
    }
    if frozen:
        methods |= _OF_FROZEN
    if order:
        methods |= _OF_ORDERED
    if shown:
        methods["__repr__"] = _repr
    return methods


def _values(names: list[str]) -> Callable[[Any], tuple[Any, ...]]:
    if len(names) > 1:
        return attrgetter(*names)
    return staticmethod(lambda self: tuple(getattr(self, name) for name in names))


def _comparison(name: str) -> Callable[[Any, Any], Any]:
    compare = getattr(tuple, name)

    def method(self: Any, other: Any) -> Any:
        values = self.__compared__
        return compare(values(self), values(other)) if other.__class__ is self.__class__ else NotImplemented

    return method


def _hash(self: Any) -> int:
    return hash(self.__compared__(self))


@recursive_repr()
def _repr(self: Any) -> str:
    shown = (f"{each.name}={getattr(self, each.name)!r}" for each in _fields(self) if each.repr)
    return f"{type(self).__qualname__}({', '.join(shown)})"


def _set(self: Any, name: str, value: Any) -> None:
    from dataclasses import FrozenInstanceError

    raise FrozenInstanceError(f"cannot assign to field {name!r}")


def _delete(self: Any, name: str) -> None:
    from dataclasses import FrozenInstanceError

    raise FrozenInstanceError(f"cannot delete field {name!r}")


def _set_state(self: Any, state: Any) -> None:
    """For copy and pickle, which would assign to the fields."""
    for values in state if isinstance(state, tuple) else (state,):
        for name, value in (values or {}).items():
            object.__setattr__(self, name, value)


# The same functions serve all classes, of which a supervisor has six hundred.
_OF_ALL: Final[dict[str, Any]] = {"__eq__": _comparison("__eq__"), "__hash__": None, "__replace__": _replace}
_OF_ALL.update({name: _Standard(name) for name in ("__dataclass_fields__", "__dataclass_params__")})
_OF_FROZEN: Final = {"__hash__": _hash, "__setattr__": _set, "__delattr__": _delete, "__setstate__": _set_state}
_OF_ORDERED: Final = {name: _comparison(name) for name in ("__lt__", "__le__", "__gt__", "__ge__")}


class _Init:
    """The `__init__` of a class until it is worth compiling, or until its signature is needed."""

    __slots__ = ("calls", "cls", "frozen")

    def __init__(self, *, frozen: bool) -> None:
        self.frozen, self.calls = frozen, 0

    def __set_name__(self, cls: type, name: str) -> None:
        self.cls = cls

    def __get__(self, instance: Any, owner: type) -> Any:
        self.calls += 1
        if isinstance(instance, self.cls) and self.calls <= UNCOMPILED_CALLS:  # `inspect.signature` of Python 3.13 passes the class
            return partial(self._assign, instance)
        return self._compiled().__get__(instance, owner)

    def _compiled(self) -> Any:
        self.cls.__init__ = compiled = _compile_init(self.cls, frozen=self.frozen)  # type: ignore[misc]
        return compiled

    def _assign(self, instance: Any, /, *args: Any, **kwargs: Any) -> None:
        """What the compiled one does. That one gets wrong arguments, for Python's own message."""
        if (values := _bound(_fields(self.cls), args, kwargs)) is None:
            self._compiled()(instance, *args, **kwargs)
            return
        assign = object.__setattr__ if self.frozen else setattr
        for each in _fields(self.cls):
            if each.name in values:
                assign(instance, each.name, values[each.name])
            elif each.has_default:
                assign(instance, each.name, each.default if each.default_factory is UNSET else each.default_factory())
        if hasattr(self.cls, "__post_init__"):
            instance.__post_init__()


def _bound(declared: tuple[_Field, ...], args: tuple[Any, ...], kwargs: dict[str, Any]) -> dict[str, Any] | None:
    """The arguments by the names of their fields; None if one is unknown, repeated or missing."""
    values, rest, left = {}, list(reversed(args)), dict(kwargs)
    for each in declared:
        if not each.init:
            continue
        if rest and not each.kw_only:
            values[each.name] = rest.pop()
        elif each.name in left:
            values[each.name] = left.pop(each.name)
        elif not each.has_default:
            return None
    return None if rest or left else values


def _compile_init(cls: type, *, frozen: bool) -> Any:
    scope: dict[str, Any] = {"_set": object.__setattr__, "_UNSET": UNSET}
    positional, by_name = ["self"], list[str]()
    body: list[str] = []
    for each in _fields(cls):
        name, value = each.name, each.name
        parameter = name
        if each.default_factory is not UNSET:
            scope[f"_new_{name}"] = each.default_factory
            parameter += "=_UNSET"
            value = f"_new_{name}() if {name} is _UNSET else {name}" if each.init else f"_new_{name}()"
        elif each.default is not UNSET:
            scope[f"_default_{name}"] = each.default
            parameter += f"=_default_{name}"
            value = name if each.init else f"_default_{name}"
        if each.init:
            (by_name if each.kw_only else positional).append(parameter)
        elif not each.has_default:
            continue
        body.append(f" _set(self, {name!r}, {value})" if frozen else f" self.{name} = {value}")
    if hasattr(cls, "__post_init__"):
        body.append(" self.__post_init__()")
    parameters = ", ".join([*positional, *(["*", *by_name] if by_name else [])])
    exec("\n".join([f"def __init__({parameters}):", *(body or [" pass"])]), scope)  # noqa: S102  names and values are those of the class
    made = scope["__init__"]
    made.__qualname__ = f"{cls.__qualname__}.__init__"
    return made
