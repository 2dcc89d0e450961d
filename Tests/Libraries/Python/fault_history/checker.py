"""The rules that every history must satisfy.

One operation precedes another only if its response arrived before the other was sent. Operations that overlap may take effect in
either order. A node may refuse any request, so only `check_health` objects to a 503.
"""

import collections
import dataclasses
import math

from .history import Operation, Outcome

FINAL_STATUSES = ("completed", "failed", "cancelled", "expired")
#: The error responses that a valid request may get, besides 503 and 504.
EXPECTED_ERRORS = {
    "submit": {409},
    "cancel": {404, 409},
    "complete": {404, 410},
    "read task": {404},
    "write setting": {409},
    "read setting": {401, 404, 429},
}
#: For how long a node may report `healthy` while a task gets 503. It needs time to detect a fault, and a new primary waits 2.04 s.
HEALTH_LAG_SECONDS = 3


@dataclasses.dataclass
class Violation:
    rule: str
    #: The operations that contradict each other.
    evidence: tuple[Operation, ...]

    def __str__(self):
        return "\n    ".join([self.rule, *map(str, self.evidence)])


def check(operations, may_evict=False):
    """Returns the violations in a history, in the order in which they became visible. Nodes with a memory limit `may_evict` finished tasks."""
    operations = sorted(without_evictions(operations) if may_evict else operations, key=lambda each: each.end)
    violations = [*check_responses(operations), *check_idempotency_keys(operations), *check_payloads(operations)]
    for related in group(operations, lambda each: each.subject):
        if related[0].kind.endswith("setting"):
            violations += check_setting(related)
        else:
            violations += [*check_existence(related), *check_final_status(related), *check_at_most_once(related)]
    for at_one_node in group(operations, lambda each: each.node):
        violations += check_health(at_one_node)
    return sorted(violations, key=lambda violation: violation.evidence[-1].end)


def without_evictions(operations):
    """Omits the 404 and 410 responses about tasks that a client had tried to complete or cancel."""
    finished_at = collections.defaultdict(lambda: math.inf)
    for each in operations:
        if each.kind in ("complete", "cancel") and each.outcome is not Outcome.REFUSED:
            finished_at[each.subject] = min(finished_at[each.subject], each.start)
    return [each for each in operations if not (each.code in (404, 410) and finished_at[each.subject] < each.end)]


def group(operations, key):
    """Groups the operations by `key`, and omits those whose key is None."""
    groups = collections.defaultdict(list)
    for operation in operations:
        groups[key(operation)].append(operation)
    groups.pop(None, None)
    return groups.values()


def check_responses(operations):
    for operation in operations:
        if (operation.code or 0) >= 300 and operation.code not in {503, 504, *EXPECTED_ERRORS.get(operation.kind, ())}:
            yield Violation("a valid request got an unexpected error", (operation,))


def check_idempotency_keys(operations):
    def key(operation):
        if operation.kind == "lease":
            return operation.value["key"]
        return operation.value if operation.kind == "submit" and operation.is_acknowledged else None

    for first, *later in group(operations, key):
        if other := next((each for each in later if each.subject != first.subject), None):
            yield Violation("an idempotency key created two tasks", (first, other))


def check_payloads(operations):
    """A task always has the payload that it was submitted with, even if the submission was not acknowledged."""
    submitted = {each.payload for each in operations if each.kind == "submit"}
    for first, *later in group(operations, lambda each: each.subject if each.payload else None):
        if first.payload not in submitted:
            yield Violation("a task has a payload that no client submitted", (first,))
        elif other := next((each for each in later if each.payload != first.payload), None):
            yield Violation("a task's payload changed", (first, other))


def check_existence(operations):
    """`operations` concern one task."""
    if known := next((each for each in operations if each.is_acknowledged), None):
        missing = (each for each in operations if each.kind in ("read task", "cancel") and each.code == 404 and each.start > known.end)
        if operation := next(missing, None):
            yield Violation("an acknowledged task got 404", (known, operation))


def stated_status(operation):
    """The task's status and result according to the response, or None if it does not say."""
    if not operation.is_acknowledged or operation.value is None:
        return None
    return {"read task": operation.value, "cancel": (operation.value, None), "complete": ("completed", operation.value)}.get(operation.kind)


def check_final_status(operations):
    """A task has one outcome, and is never leased after it. `operations` concern one task."""
    statements = [(each, status) for each in operations if (status := stated_status(each))]
    final, outcome = next(((each, status) for each, status in statements if status[0] in FINAL_STATUSES), (None, None))
    if final is None:
        return
    conflicts = (each for each, status in statements if status != outcome and (each.start > final.end or status[0] in FINAL_STATUSES))
    if conflict := next(conflicts, None):
        yield Violation(f"a {outcome[0]} task changed its status or result", (final, conflict))
    if lease := next((each for each in operations if each.kind == "lease" and each.start > final.end), None):
        yield Violation(f"a {outcome[0]} task was leased", (final, lease))


def check_at_most_once(operations):
    leases = [each for each in operations if each.kind == "lease" and each.value["delivery"] == "at_most_once"]
    if len(leases) > 1:
        yield Violation("an at_most_once task was leased twice", tuple(leases))


def check_setting(operations):
    """Each read returns the value of a write that no acknowledged write had replaced before the read. `operations` concern one setting."""
    writes = [each for each in operations if each.kind == "write setting" and each.outcome is not Outcome.REFUSED]
    for read in operations:
        if read.kind != "read setting" or not read.is_acknowledged:
            continue
        earlier = [write for write in writes if write.is_acknowledged and write.end < read.start]
        latest = max(earlier, key=lambda write: write.start, default=None)
        replaced_before = latest.start if latest else -math.inf
        possible = [write.value for write in writes if write.start < read.end and not (write.is_acknowledged and write.end < replaced_before)]
        if read.value not in possible and (latest or read.value is not None):
            yield Violation("a setting does not have its acknowledged value", (latest, read) if latest else (read,))
            return


def check_health(operations):
    """A node does not keep reporting `healthy` in one view while a task gets 503. `operations` were sent to one node."""
    healthy = None
    #: For each task, the first 503 since `healthy` and since the task was last read, and the latest one.
    unavailable = {}
    for operation in operations:
        if operation.kind == "read task" and operation.code != 503:
            unavailable.pop(operation.subject, None)
        elif operation.kind == "read task" and healthy and operation.start > healthy.end:
            # Reads that are far apart do not show that the task was unavailable in between.
            first, latest = unavailable.get(operation.subject, (operation, operation))
            unavailable[operation.subject] = first if operation.start - latest.end < 1 else operation, operation
        elif operation.kind == "status" and not (healthy and operation.value == healthy.value):
            healthy = operation if operation.is_acknowledged and operation.value[0] == "healthy" else None
            unavailable.clear()
        elif operation.kind == "status":
            for first, latest in unavailable.values():
                if latest.start - first.end >= HEALTH_LAG_SECONDS and operation.start > latest.end:
                    yield Violation("a node reported healthy while a task was unavailable", (healthy, first, latest, operation))
                    return


def describe(violations):
    """Shows the first violation of each rule, and counts the others."""
    by_rule = group(violations, lambda violation: violation.rule)
    return "\n".join(f"{len(same)} x {same[0]}" for same in by_rule)
