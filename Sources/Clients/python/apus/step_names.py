"""Keeps the names of a task's steps unique, including those of nested steps, which a replay does not reach."""

from __future__ import annotations

import threading

from apus.step_store import StepStore

#: The attribute of a `RuntimeError` that holds the name which was used twice.
REUSED_NAME_ATTRIBUTE = "_apus_reused_name"


def _reused_name_error(name: str, where: str) -> RuntimeError:
    error = RuntimeError(f"the step name {name!r} is used twice {where}: in a loop or a shared function, add the index or an id to the name")
    setattr(error, REUSED_NAME_ATTRIBUTE, name)
    return error


class StepNames:
    """The names that one attempt has used. The store has the parent of each nested step, so a replayed step can claim its inner names."""

    def __init__(self, store: StepStore) -> None:
        self._store = store
        self._lock = threading.Lock()
        self._used: set[str] = set()

    def claim(self, name: str) -> None:
        with self._lock:
            if name in self._used:
                raise _reused_name_error(name, "in this attempt")
            self._used.add(name)

    def claim_inner(self, name: str) -> list[str]:
        names = self._store.inner_names(name)
        for inner in names:
            self.claim(inner)
        return names

    def place(self, name: str, enclosing: tuple[str, ...]) -> None:
        """Records the step around `name`, which is the last of `enclosing`. The store must be loaded.

        A deploy may add or remove an enclosing step. Any other change of the parent means that the saved outcome is another step's.
        """
        store, parent = self._store, enclosing[-1] if enclosing else None
        saved_parent = store.parent(name)
        if parent is None or parent == saved_parent:
            return
        if saved_parent is not None and saved_parent not in enclosing:
            if name in store.inner_names(parent):
                return
            if store.get(name) is not None or store.failure(name):
                raise _reused_name_error(name, f"in this task, inside step {saved_parent!r} and inside step {parent!r}")
        store.set_parent(name, parent)
