"""Finds the class of a saved exception or value again, possibly in another process. Stored names never cause an import."""

from __future__ import annotations

import collections.abc
import contextlib
import sys
import types
import typing

_MAIN_MODULES = ("__main__", "__mp_main__")
_STAND_IN_MARKER = "_apus_stand_in"
#: How many classes of one name a stand-in derives from.
_MAX_NAMESAKES = 100


def class_path(kind: type) -> str:
    return f"{kind.__module__}:{kind.__qualname__}"


def exception_class_paths(kind: type[BaseException]) -> list[str]:
    """The class and those of its bases that an `except` clause can name. Bases that a built-in class implies are left out."""
    paths: dict[str, None] = {}
    implied: set[type] = set()
    for base in kind.__mro__:
        if issubclass(base, BaseException) and base not in implied:
            paths[class_path(base)] = None
            if base.__module__ == "builtins":
                implied.update(base.__mro__)
    return list(paths)


def find_class(path: str, base: type) -> type | None:
    """The subclass of `base` at that path. If a function defines it, the newest one."""
    return next(iter(_classes_at(path, base)), None)


def exception_classes(paths: list[str]) -> collections.abc.Iterator[type[BaseException]]:
    """Yields classes for a saved exception, starting with the best match. The later ones are for a class that cannot be instantiated."""
    found = [_classes_at(path, BaseException) for path in paths]
    if len(found[0]) == 1:
        yield found[0][0]
    for start in range(len(paths)):
        # If it is unknown which of several namesakes the handler names, the stand-in derives from all of them.
        for count in (_MAX_NAMESAKES, 1):
            classes = [kind for namesakes in found[start:] for kind in namesakes[:count]]
            bases = [kind for kind in dict.fromkeys(classes) if not any(other is not kind and issubclass(other, kind) for other in classes)]
            if bases and (kind := stand_in_class(paths[0], bases)):
                yield kind


def stand_in_class(path: str, bases: list[type], **members: typing.Any) -> type | None:
    """A class with the name of the original. None if the bases do not allow a subclass."""
    module, _, name = path.partition(":")
    namespace = {"__module__": module, "__qualname__": name, _STAND_IN_MARKER: True} | members
    with contextlib.suppress(Exception):
        return types.new_class(name.rpartition(".")[2], tuple(bases), exec_body=lambda body: body.update(namespace))
    return None


def is_stand_in(kind: type) -> bool:
    return _STAND_IN_MARKER in vars(kind)


def _classes_at(path: str, base: type) -> list[typing.Any]:
    module, _, name = path.partition(":")
    target: typing.Any = sys.modules.get(module)
    for part in name.split("."):
        # `getattr` could trigger a lazy import.
        target = getattr(target, "__dict__", {}).get(part)
    if isinstance(target, type) and issubclass(target, base):
        return [target]
    named = [kind for kind in _all_subclasses(base) if kind.__qualname__ == name and not is_stand_in(kind)]
    found = [kind for kind in named if kind.__module__ == module] or [kind for kind in named if _may_have_moved(module, kind.__module__)]
    # A function creates its local classes anew in each call, and those of earlier calls may still exist.
    return (len(found) > 1 and _visible_to_callers(found)) or found[::-1]


def _may_have_moved(old: str, new: str) -> bool:
    """A deploy may move a class within its package, and one worker may import the module that another runs as a script."""
    return old in _MAIN_MODULES or new in _MAIN_MODULES or f"{old}".partition(".")[0] == f"{new}".partition(".")[0]


def _all_subclasses(base: type) -> list[type]:
    found, seen = [base], {id(base)}
    for kind in found:
        subclasses: list[type] = type.__subclasses__(kind)
        fresh = [subclass for subclass in subclasses if id(subclass) not in seen]
        seen.update(map(id, fresh))
        found += fresh
    return found


def _visible_to_callers(classes: list[type]) -> list[type]:
    variables: set[int] = set()
    frame: types.FrameType | None = sys._getframe()
    while frame:
        if frame.f_globals is not globals():
            variables.update(map(id, [*frame.f_locals.values(), *frame.f_globals.values()]))
        frame = frame.f_back
    return [kind for kind in classes if id(kind) in variables]
