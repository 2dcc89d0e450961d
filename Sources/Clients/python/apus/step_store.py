"""Stores the results of a task's steps in its checkpoint and in files."""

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

#: Still fits into one file after a codec has added a third for base64.
MAX_STEP_BYTES = 8 << 20
STEP_FILE_SECONDS = 30 * 86_400
_INLINE_STEP_BYTES = 3 << 10
_FILE_MEMBER = "apus:file"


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
    def _encode(self, checkpoint: typing.Any, wait_counts: dict[str, int]) -> typing.Any: ...
    def _save(self, checkpoint: typing.Any) -> None: ...


class StepStore:
    """The step results of one task, as JSON by step name.

    The latest results are in the checkpoint. When that exceeds 3 KiB, they move to a new file, which links to the previous file. Each
    result is therefore uploaded once, and the checkpoint has a constant size:

        checkpoint: {"apus:steps": {NAME: RESULT}, "apus:file": {"id": ID, "expires": UNIX_SECONDS}}
        file:       {"steps": {NAME: RESULT}, "previous": ID or null}

    `expires` belongs to the file that expires first. Nodes cannot extend a file's `ttl`, so the whole chain is uploaded again when less
    than half of `STEP_FILE_SECONDS` would remain after a suspension.

    `add` and `get` never block. The other methods send requests under a lock, so coroutines call them in a thread.
    """

    def __init__(self, context: StepAttempt, checkpoint: dict[str, typing.Any]) -> None:
        self._context = context
        self._lock = threading.Lock()
        self._results = {name: to_json(value) for name, value in checkpoint.get(STEPS_MEMBER, {}).items()}
        #: Names that are in no file yet, in the order of completion.
        self._inline = list(self._results)
        self._unsaved: set[str] = set()
        self._file: dict[str, typing.Any] | None = checkpoint.get(_FILE_MEMBER)
        self.is_loaded = self._file is None
        #: The names that this attempt has used, and those of the steps that are running.
        self.used: set[str] = set()
        self.running: set[str] = set()
        #: When the sleeps that this attempt has reached will end, in Unix milliseconds.
        self.sleep_ends: list[int] = []

    @property
    def has_files(self) -> bool:
        return self._file is not None

    @contextlib.contextmanager
    def marked_running(self, name: str) -> collections.abc.Iterator[None]:
        try:
            self.running.add(name)
            yield
        finally:
            self.running.discard(name)

    def get(self, name: str) -> bytes | None:
        return self._results.get(name)

    def add(self, name: str, result: bytes) -> None:
        self._results[name] = result
        self._inline.append(name)
        self._unsaved.add(name)

    def load(self, name: str) -> None:
        """Downloads the files. `name` is the step that needs them."""
        with self._lock, _storage_errors(f"step {name!r} cannot read the results of earlier steps"):
            self._download()

    def save(self, name: str) -> None:
        """Returns once the result of `name` is durable. One request covers all results added so far, so concurrent steps share it."""
        with self._lock, _storage_errors(f"the result of step {name!r} cannot be saved"):
            if name in self._unsaved:
                names = set(self._unsaved)
                self._context._save(self._checkpoint(0))
                self._unsaved -= names

    def checkpoint_for_suspension(self, seconds: float) -> dict[str, typing.Any]:
        """A checkpoint whose files outlive a suspension of that length."""
        with self._lock, _storage_errors("the step results cannot be saved before the wait"):
            return self._checkpoint(seconds)

    def _checkpoint(self, idle_seconds: float) -> dict[str, typing.Any]:
        if not self._context._lease:
            # `Worker.call` runs a function without a cluster.
            return self._document([])
        ttl = min(STEP_FILE_SECONDS + idle_seconds, MAX_WAIT_SECONDS)
        needed_until = self._context._now() + min(idle_seconds + STEP_FILE_SECONDS / 2, MAX_WAIT_SECONDS)
        if self._file and self._file["expires"] < needed_until:
            self._download()
            inline = len(self._inline)
            self._file = self._upload(list(self._results), None, ttl)
            del self._inline[:inline]
        # Other threads may append to `_inline` meanwhile.
        names = list(self._inline)
        if names and not self._fits_inline(names):
            self._file = self._upload(names, self._file, ttl)
            del self._inline[: len(names)]
            names = []
        return self._document(names)

    def _document(self, names: list[str]) -> dict[str, typing.Any]:
        return {STEPS_MEMBER: self._values(names)} | ({_FILE_MEMBER: self._file} if self._file else {})

    def _values(self, names: list[str]) -> dict[str, typing.Any]:
        return {name: json.loads(self._results[name]) for name in names}

    def _fits_inline(self, names: list[str]) -> bool:
        return len(to_json(self._context._encode(self._document(names), {}))) <= _INLINE_STEP_BYTES

    @property
    def _client(self) -> AttemptClient:
        return typing.cast(AttemptClient, self._context._client)

    def _upload(self, names: list[str], previous: dict[str, typing.Any] | None, ttl: float) -> dict[str, typing.Any] | None:
        """Appends the results to the chain that ends with `previous`, and returns the new end."""
        context = self._context
        for batch in self._batches(names):
            document = {"steps": self._values(batch), "previous": previous and previous["id"]}
            content = to_json(current_codec().write(context.task_type, document, "steps"))
            expires = int(context._now() + ttl)
            id = self._client.upload(content, name=f"steps-{context.id}.json", ttl=ttl)
            previous = {"id": id, "expires": min(expires, previous["expires"]) if previous else expires}
        return previous

    def _batches(self, names: list[str]) -> list[list[str]]:
        batches: list[list[str]] = []
        free = 0
        for name in names:
            size = len(to_json(name)) + len(self._results[name]) + len(":,")
            if size > free:
                batches.append([])
                free = MAX_STEP_BYTES
            batches[-1].append(name)
            free -= size
        return batches

    def _download(self) -> None:
        id = self._file["id"] if self._file and not self.is_loaded else None
        while id:
            self._context.check()
            document = current_codec().decoded(json.loads(self._client.download(id)), "file of step results")
            self._results.update({name: to_json(value) for name, value in document["steps"].items()})
            id = document["previous"]
        self.is_loaded = True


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
