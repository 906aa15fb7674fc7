"""Keep the module paths of earlier releases importable. Stead itself uses only current paths.

Each package lists its moved modules in `compat/moved_modules.py`, in entries of this form:

    FORMER_PACKAGE -> CURRENT_PACKAGE: NAME FORMER_NAME=CURRENT_NAME …

An entry can continue on indented lines. A current package of `.` means the top level, for modules
that the standard library has replaced. A former package needs no entry unless it defined names.
"""

import sys
from collections.abc import Callable, Sequence
from functools import cache, partial
from importlib import import_module
from importlib.machinery import ModuleSpec, SourceFileLoader
from importlib.util import find_spec
from types import CodeType, ModuleType
from typing import Any, Final

PACKAGES: Final = ("stead", "builder", "supervisor", "depot", "hart", "steadlib")


@cache
def read_moved_modules(package: str) -> dict[str, str]:
    """Return the current path for each former module path in a top-level package."""
    table: str = import_module(f"{package}.compat.moved_modules").MOVED
    moved = {}
    for entry in table.replace("\n ", " ").strip().splitlines():
        packages, names = entry.split(":")
        former_package, _, current_package = packages.split()
        for name in names.split():
            former_name, _, current_name = name.partition("=")
            current_path = f"{current_package}.{current_name or former_name}"
            moved[f"{former_package}.{former_name}"] = current_path.lstrip(".")
    return moved


class FormerPaths:
    """An import finder for the modules that have moved, and for their former packages."""

    @staticmethod
    def find_spec(
        name: str, path: Sequence[str] | None = None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        package, _, rest = name.partition(".")
        # A partial installation may lack the table itself.
        if package not in PACKAGES or rest in ("", "compat", "compat.moved_modules"):
            return None
        moved = read_moved_modules(package)
        # The loaders lack the deprecated load_module.
        if any(former.startswith(f"{name}.") for former in moved):
            loader = FormerPackage(moved.get(name))
            return ModuleSpec(name, loader, is_package=True)  # type: ignore[arg-type]
        if name in moved:
            return ModuleSpec(name, Alias(moved[name]))  # type: ignore[arg-type]
        return None


class FormerPackage:
    """An import loader for a package that is gone, and forwards the names that it defined.

    It is not an alias, because Python would then overwrite attributes of the successor with the
    former submodules.
    """

    def __init__(self, successor: str | None) -> None:
        self._successor = successor

    def create_module(self, spec: ModuleSpec) -> None:
        """Let Python create an empty module."""

    def exec_module(self, module: ModuleType) -> None:
        if self._successor:
            vars(module)["__getattr__"] = partial(_forward, module.__name__, self._successor)


class Alias:
    """An import loader that returns the module at its current path."""

    def __init__(self, current_path: str) -> None:
        self._current_path = current_path

    def create_module(self, spec: ModuleSpec) -> ModuleType:
        module = import_module(self._current_path)
        self._original_spec = module.__spec__
        return module

    def exec_module(self, module: ModuleType) -> None:
        """Restore the module's own spec, which the import system has overwritten.

        The module has already been executed under its current name.
        """
        module.__spec__ = self._original_spec

    def get_code(self, _: str) -> CodeType | None:
        """Return the module's code, which `python -m` requires."""
        spec = find_spec(self._current_path)
        if spec is not None and isinstance(spec.loader, SourceFileLoader):
            return spec.loader.get_code(self._current_path)
        return None


def make_forwarding_getattr(module: str) -> Callable[[str], Any]:
    """Return a package-level `__getattr__` that forwards to `module`.

    Use this when a package has taken over the former path of that module.
    """
    return partial(_forward, module.rpartition(".")[0], module)


def _forward(package: str, module: str, name: str) -> Any:
    # `from MODULE import …` looks up `__path__`, which must not be forwarded.
    if name.startswith("__"):
        raise AttributeError(name)
    search_path = sys.modules[package].__path__
    if any(finder.find_spec(f"{package}.{name}", search_path) for finder in sys.meta_path):
        raise AttributeError(name)  # The name is a submodule, so let Python import it.
    return getattr(import_module(module), name)


def install() -> None:
    """Install the finder after Python's own, so that a current path never loads the tables."""
    if FormerPaths not in sys.meta_path:
        sys.meta_path.append(FormerPaths)
