"""Stores the outcomes of a task's steps in its checkpoint and in files."""

from __future__ import annotations

import collections.abc
import contextlib
import json
import threading
import typing

from apus.attempt_client import AttemptClient
from apus.checkpoints import STEPS_MEMBER
from apus.codec import current_codec
from apus.encoding import to_json
from apus.errors import Failure, Refused, Unavailable
from apus.limits import MAX_WAIT_SECONDS
from apus.progress import LeaseHandle
from apus.saved_exceptions import abridge_exception

#: Still fits into one file after a codec has added a third for base64.
MAX_STEP_BYTES = 8 << 20
STEP_FILE_SECONDS = 30 * 86_400
_INLINE_STEP_BYTES = 3 << 10
_FILE_MEMBER = "apus:file"
#: The `expires` of a file that belongs to the task. It is a time, the end of the year 9999, because version 1.3 compares it.
_NEVER_EXPIRES = 253_402_300_799
#: By the member of a file, that of the checkpoint.
_STEP_SECTIONS = {"steps": STEPS_MEMBER, "failures": "apus:failures", "parents": "apus:parents", "timeline": "apus:timeline"}

#: JSON by section and step name.
_StepEntries = dict[tuple[str, str], bytes]


class _ParsedEntries(dict[bytes, typing.Any]):
    """Values by their JSON, parsed on first use. They are shared between checkpoints, and must not be modified."""

    def __missing__(self, text: bytes) -> typing.Any:
        value = self[text] = json.loads(text)
        return value


class StepAttempt(typing.Protocol):
    """The members of `Context` that its `StepStore` uses."""

    @property
    def id(self) -> str: ...
    @property
    def task_type(self) -> str: ...
    @property
    def _lease(self) -> LeaseHandle | None: ...
    @property
    def _client(self) -> AttemptClient | None: ...
    @property
    def _now(self) -> collections.abc.Callable[[], float]: ...
    def check(self) -> None: ...
    def _end(self, reason: str) -> None: ...
    def _encode(self, checkpoint: typing.Any, wait_counts: dict[str, int]) -> typing.Any: ...
    def _save(self, checkpoint: typing.Any) -> None: ...


class StepStore:
    """The results, failures, nesting and times of one task's steps, as JSON by step name.

    The latest entries are in the checkpoint. When that exceeds 3 KiB, they move to a new file, which links to the previous file. Each
    entry is therefore uploaded once, and the checkpoint has a constant size:

        checkpoint: {"apus:steps": {NAME: RESULT}, "apus:failures": {NAME: FAILURE}, "apus:parents": {NAME: NAME},
                     "apus:timeline": {NAME: TIMES}, "apus:file": {"id": ID, "expires": UNIX_SECONDS}}
        file:       {"steps": {NAME: RESULT}, "failures": {NAME: FAILURE}, "parents": {NAME: NAME}, "timeline": {NAME: TIMES},
                     "previous": ID or null}

    The newest entry of a name applies, and a FAILURE of null removes an older one. Version 1.3 reads only the steps. A FAILURE has:

    - `exception`: see `dump_exception`. For a cancelled step, `cancelled_after` instead: the seconds since the attempt's first step.
    - `followed_by`: see `FollowedBy`.
    - `after`: the concurrent step that failed before it.
    - `waits`: the keys of the waits inside the step.
    - `has_result`: the step raised after its function had returned. Any other failure is obsolete once the step has a result.

    TIMES is `[START_UNIX_MS, DURATION_MS]` for a step and `[START_UNIX_MS]` for a sleep. It is only for display, so it is saved together
    with the result or failure, and is left out if it alone would need a file that cannot be stored.

    A file belongs to the task, unless a node or cluster of version 1.3 stored it. `expires` belongs to the file that expires first. Nodes
    cannot extend a file's `ttl`, so the whole chain is uploaded again when less than half of `STEP_FILE_SECONDS` would remain after a
    suspension.

    `load`, `save` and `checkpoint_for_suspension` send requests, so coroutines call them in a thread. The other methods never block.
    """

    def __init__(self, context: StepAttempt, checkpoint: dict[str, typing.Any]) -> None:
        self._context = context
        #: Held during requests.
        self._lock = threading.Lock()
        #: Guards the entries, and is never held during a request.
        self._entries_lock = threading.Lock()
        self._entries: _StepEntries = {}
        #: The inverse of the section `parents`. It may have outdated names.
        self._children: dict[str, list[str]] = {}
        self._read({section: checkpoint.get(member, {}) for section, member in _STEP_SECTIONS.items()})
        #: The entries that are in no file yet, in the order of completion.
        self._inline = dict(self._entries)
        #: Every checkpoint repeats the inline entries. Guarded by `_lock`, and cleared when they move to a file.
        self._parsed = _ParsedEntries()
        #: Counts the changes. The other two are its values at the latest change of a failure, and in the latest durable checkpoint.
        self._version = self._failures_version = self._saved_version = 0
        self._file: dict[str, typing.Any] | None = checkpoint.get(_FILE_MEMBER)
        self.is_loaded = self._file is None
        #: Times that enter the timeline once their step has a stored result or failure.
        self._pending_times: dict[str, bytes] = {}
        #: An upload has failed, so this attempt tries no other for the sake of the timeline.
        self._omits_timeline = False

    @property
    def has_expiring_files(self) -> bool:
        return self._file is not None and self._file["expires"] < _NEVER_EXPIRES

    @property
    def has_unsaved_failures(self) -> bool:
        return self._failures_version > self._saved_version

    def get(self, name: str) -> bytes | None:
        return self._entries.get(("steps", name))

    def add(self, name: str, result: bytes) -> None:
        self._put("steps", name, result, times=self._pending_times.pop(name, None))

    def set_times(self, name: str, times: list[int]) -> None:
        """Call it before `add` or `set_failure`."""
        self._pending_times[name] = to_json(times)

    def failure(self, name: str) -> dict[str, typing.Any] | None:
        failure: dict[str, typing.Any] | None = json.loads(self._entries.get(("failures", name), b"null"))
        return failure if failure and (failure.get("has_result") or self.get(name) is None) else None

    def set_failure(self, name: str, failure: dict[str, typing.Any] | None) -> None:
        text = to_json(failure)
        if failure and len(text) > MAX_STEP_BYTES:
            text = _abridge_failure(text)
        if text != self._entries.get(("failures", name), b"null"):
            self._put("failures", name, text, times=self._pending_times.pop(name, None) if failure else None)
        if not failure and self.get(name) is None:
            with self._entries_lock:
                self._entries.pop(("timeline", name), None)
                self._inline.pop(("timeline", name), None)

    def parent(self, name: str) -> str | None:
        return typing.cast("str | None", json.loads(self._entries.get(("parents", name), b"null")))

    def set_parent(self, name: str, parent: str) -> None:
        self._children.setdefault(parent, []).append(name)
        self._put("parents", name, to_json(parent))

    def inner_names(self, name: str) -> list[str]:
        """The steps and sleeps inside a step, at any depth."""
        names, seen = [name], {name}
        for parent in names:
            children = [child for child in dict.fromkeys(self._children.get(parent, ())) if child not in seen and self.parent(child) == parent]
            seen.update(children)
            names += children
        return names[1:]

    def load(self, name: str) -> None:
        """Downloads the files. `name` is the step that needs them."""
        if not self.is_loaded:
            with self._lock, _storage_errors(f"step {name!r} cannot read the results of earlier steps"):
                self._download()

    def save(self, subject: str) -> None:
        """Returns once all changes so far are durable. Concurrent steps share a request. `subject` names the change in errors."""
        needed = self._version
        with self._lock, _storage_errors(f"{subject} cannot be saved"):
            if self._saved_version < needed:
                version = self._version
                self._context._save(self._checkpoint(0))
                self._saved_version = version

    def checkpoint_for_suspension(self, seconds: float) -> dict[str, typing.Any]:
        """A checkpoint whose files outlive a suspension of that length."""
        with self._lock, _storage_errors("the step results cannot be saved before the wait"):
            return self._checkpoint(seconds)

    def _put(self, section: str, name: str, text: bytes, *, times: bytes | None = None) -> None:
        with self._entries_lock:
            self._entries[section, name] = self._inline[section, name] = text
            if times:
                self._entries["timeline", name] = self._inline["timeline", name] = times
            self._version += 1
            if section == "failures":
                self._failures_version = self._version

    def _read(self, document: dict[str, typing.Any]) -> None:
        """Adds entries that are older than the known ones."""
        for section in _STEP_SECTIONS:
            for name, value in document.get(section, {}).items():
                text = to_json(value)
                with self._entries_lock:
                    self._entries.setdefault((section, name), text)
                if section == "parents":
                    self._children.setdefault(value, []).append(name)

    def _copy(self, entries: _StepEntries) -> _StepEntries:
        with self._entries_lock:
            return dict(entries)

    def _checkpoint(self, idle_seconds: float) -> dict[str, typing.Any]:
        if not self._context._lease:
            # `Worker.call` runs a function without a cluster.
            return self._document({})
        ttl = min(STEP_FILE_SECONDS + idle_seconds, MAX_WAIT_SECONDS)
        needed_until = self._context._now() + min(idle_seconds + STEP_FILE_SECONDS / 2, MAX_WAIT_SECONDS)
        if self._file and self._file["expires"] < needed_until:
            self._download()
            self._move_to_files(self._copy(self._entries), None, ttl)
        inline = self._copy(self._inline)
        if not inline:
            return self._document({})
        if document := self._document_if_small(inline):
            return document
        required = {key: text for key, text in inline.items() if key[0] != "timeline"}
        if self._omits_timeline and (document := self._document_if_small(required)):
            return document
        try:
            self._move_to_files(inline, self._file, ttl)
        except (Refused, Unavailable) as error:
            self._omits_timeline = True
            if document := self._document_if_small(required):
                return document
            # A restricted token cannot store files, and a long error message is no reason to fail the task.
            abridged = {key: _abridge_failure(text) if key[0] == "failures" else text for key, text in required.items()}
            if isinstance(error, Refused) and error.status == 403 and (document := self._document_if_small(abridged)):
                return document
            raise
        return self._document({})

    def _sections(self, entries: _StepEntries, *, has_older_file: bool) -> dict[str, typing.Any]:
        sections: dict[str, typing.Any] = {section: {} for section in _STEP_SECTIONS}
        for (section, name), text in entries.items():
            if has_older_file or section != "failures" or text != b"null":
                sections[section][name] = self._parsed[text]
        return {section: values for section, values in sections.items() if values or section == "steps"}

    def _document(self, entries: _StepEntries) -> dict[str, typing.Any]:
        sections = self._sections(entries, has_older_file=self._file is not None)
        return {_STEP_SECTIONS[section]: values for section, values in sections.items()} | ({_FILE_MEMBER: self._file} if self._file else {})

    def _document_if_small(self, entries: _StepEntries) -> dict[str, typing.Any] | None:
        """None if the entries must move to a file."""
        document = self._document(entries)
        return document if len(to_json(self._context._encode(document, {}))) <= _INLINE_STEP_BYTES else None

    @property
    def _client(self) -> AttemptClient:
        return typing.cast(AttemptClient, self._context._client)

    def _move_to_files(self, entries: _StepEntries, previous: dict[str, typing.Any] | None, ttl: float) -> None:
        """Appends the entries to the chain that ends with `previous`, and makes the result the task's chain."""
        for batch in _file_batches(entries):
            document = self._sections(batch, has_older_file=previous is not None) | {"previous": previous and previous["id"]}
            self._parsed.clear()
            expires = int(self._context._now() + ttl)
            file = self._upload(document, ttl)
            expires = _NEVER_EXPIRES if file.get("task") else expires
            previous = {"id": file["id"], "expires": min(expires, previous["expires"]) if previous else expires}
        self._file = previous
        with self._entries_lock:
            # Other threads may have changed entries meanwhile.
            for key in [key for key, text in self._inline.items() if entries.get(key) == text]:
                del self._inline[key]

    def _upload(self, document: dict[str, typing.Any], ttl: float) -> dict[str, typing.Any]:
        context = self._context
        assert context._lease
        content = to_json(current_codec().write(context.task_type, document, "steps"))
        try:
            return self._client._upload_file(content, name=f"steps-{context.id}.json", ttl=ttl, lease=context._lease.id)
        except Refused as error:
            if error.status == 410:
                context._end("lost")
                context.check()
            raise

    def _download(self) -> None:
        id = self._file["id"] if self._file and not self.is_loaded else None
        while id:
            self._context.check()
            document = current_codec().decoded(json.loads(self._client.download(id)), "file of step results")
            self._read(document)
            id = document["previous"]
        self.is_loaded = True


def _file_batches(entries: _StepEntries) -> list[_StepEntries]:
    batches: list[_StepEntries] = []
    free = 0
    for key, text in entries.items():
        size = len(to_json(key[1])) + len(text) + len(":,")
        if size > free:
            batches.append({})
            free = MAX_STEP_BYTES
        batches[-1][key] = text
        free -= size
    return batches


def _abridge_failure(text: bytes) -> bytes:
    failure = json.loads(text)
    return to_json(failure | {"exception": abridge_exception(failure["exception"])}) if failure and "exception" in failure else text


@contextlib.contextmanager
def _storage_errors(problem: str) -> collections.abc.Iterator[None]:
    """Raises `Failure`, so that the task's `final` cannot turn a temporary outage into a dead letter."""
    try:
        yield
    except Unavailable as error:
        raise Failure(f"{problem}: {error}", type="step_storage_unavailable") from None
    except Refused as error:
        if error.status in (404, 410):
            raise Failure(
                f"{problem}: the file of step results has expired or is lost ({error}). Submit the task again", type="steps_lost", retryable=False
            ) from None
        hint = (
            ". Results beyond 3 KiB in total are stored in files: return less data, or give the worker a token that is not restricted to queues "
            "or task types"
        )
        raise Failure(
            f"{problem}: {error}{hint if error.status == 403 else ''}",
            type="step_storage_refused",
            retryable=error.status not in (400, 403, 413, 422),
        ) from None
