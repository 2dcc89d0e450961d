"""The combinations of `ordering_key` and `unique` that nodes reject, because they could deadlock or have no meaning."""

from __future__ import annotations

import dataclasses
import typing

from .records import NESTED, WAIT, Unique

TaskSource = typing.Literal["submission", "schedule", "step", "follow_up"]
_DEADLOCK = "because they could deadlock; remove one of the keys"


@dataclasses.dataclass(frozen=True)
class KeyContext:
    """Where a task is defined."""

    source: TaskSource = "submission"
    #: In a subscription, placeholders refer to the message instead of the task's payload.
    is_in_subscription: bool = False
    #: Which of `ordering_key` and `unique` the enclosing `apus.workflow` tasks set.
    enclosing_keys: frozenset[str] = frozenset()

    def nested(self, fields: set[str]) -> KeyContext:
        """The context of the tasks inside an `apus.workflow` task that sets these fields."""
        return dataclasses.replace(self, enclosing_keys=self.enclosing_keys | (fields & {"ordering_key", "unique"}))

    def conflict(
        self, task_type: str, unique: Unique | None, *, is_ordered: bool = False, has_dependencies: bool, has_compensation: bool = False
    ) -> tuple[str, str] | None:
        """For a task with either key, returns the JSON pointer and the message of the first rule that it breaks."""
        mode = unique.on_repeat if unique else "keep"
        key_rules = (
            (task_type == WAIT, f"is not allowed for a task of type {WAIT}, because it never runs; set it on a task that depends on this one"),
            (
                task_type == NESTED and self.enclosing_keys,
                f'is not allowed on an {NESTED} task inside another that has "ordering_key" or "unique", {_DEADLOCK}',
            ),
            (not unique and "ordering_key" in self.enclosing_keys, f"is not allowed inside an {NESTED} task that has an ordering key, {_DEADLOCK}"),
            (
                unique and is_ordered,
                'cannot be combined with "ordering_key", because a merged task would lose its place in the order; remove one of them',
            ),
            (
                unique and self.source == "follow_up",
                "is not allowed in a compensation or an on_success, on_failure or always task, because each workflow must run its own; "
                'use "ordering_key"',
            ),
            (
                unique and has_compensation,
                'cannot be combined with "compensate", because one workflow could undo work that another relies on; remove one of them',
            ),
            (
                unique and self.source == "step" and task_type == "for_each",
                "is not allowed on a for_each step, because a duplicate would add no steps to its own workflow; remove it",
            ),
        )
        mode_rules = (
            (mode != "keep" and self.source == "schedule", 'must be "keep" in a schedule, because every run has the same payload'),
            (
                mode != "keep" and has_dependencies,
                "must be \"keep\" for a task with dependencies, because it would run with one task's payload and another's dependencies",
            ),
            (mode == "append" and task_type == NESTED, f'must be "keep" or "replace" for an {NESTED} task, because its payload must be one workflow'),
        )
        broken = [("/unique" if unique else "/ordering_key", detail) for applies, detail in key_rules if applies]
        broken += [("/unique/on_repeat", detail) for applies, detail in mode_rules if applies]
        return broken[0] if broken else None


PLAIN_SUBMISSION = KeyContext()
