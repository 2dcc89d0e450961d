"""Chooses the node for a request, classifies its response, and retries on other nodes."""

from __future__ import annotations

import collections
import collections.abc
import json
import math
import os
import random
import re
import time
import types
import typing

from apus.aliases import A, Async
from apus.errors import Refused, Unavailable
from apus.forks import ProcessLocal
from apus.keys import KeyGenerator
from apus.transport.http import RAW_RESPONSE, Address, Response, encode_body
from apus.transport.proxies import proxy_hint, with_proxy
from apus.transport.timeouts import DEFAULT_TIMEOUT_SECONDS, AttemptTimeout

#: How long the first node may be silent before an idempotent request moves on. The timeout doubles each time that it expires.
FAILOVER_SECONDS = 0.4
#: The same for other requests, which could take effect twice, and for a client that has only one node.
_SLOW_FAILOVER_SECONDS = 10
_MAX_FAILOVER_SECONDS = 60
#: A node that passes a liveness probe gets this multiple of the timeout in addition.
_LIVE_NODE_FACTOR = 5
#: A node gets an extra second to receive and store this much of a request body.
_BODY_BYTES_PER_SECOND = 1 << 20
#: A timeout of 0 means a single attempt of this length.
_SINGLE_ATTEMPT_SECONDS = 1


class AdvisedDocument(dict[str, typing.Any]):
    """The response to a submission, with its `Apus-Key-Shards` header."""

    key_shards: str


class NodeList(ProcessLocal):
    """The nodes of a cluster. All requests go to the current node until it fails."""

    def __init__(self, urls: collections.abc.Sequence[str], token: str | None = None) -> None:
        urls = urls or [url for url in re.split(r"[,\s]+", os.environ.get("APUS_URL", "")) if url]
        if not urls:
            raise ValueError("no node URL is configured; pass one such as http://127.0.0.1:8000, or set APUS_URL")
        # A token that was read from a file usually ends with a newline.
        token = (os.environ.get("APUS_TOKEN", "") if token is None else token).strip()
        if token and not re.fullmatch(r"apus_[A-Za-z0-9._-]+", token):
            raise ValueError(
                "the API token (APUS_TOKEN) is malformed; expected a single word that starts with apus_, as printed by `apus tokens create`"
            )
        self.addresses = [with_proxy(Address.of(url, token)) for url in urls]
        #: Whether an outage has been logged, so that the pollers that share this list log it only once.
        self.is_outage_logged = False
        super().__init__()

    def _reset(self) -> None:
        self.current = random.randrange(len(self.addresses))
        #: Nodes that timed out and have not responded since.
        self.silent: set[int] = set()
        self.keys = KeyGenerator()

    def fail(self, failed: int) -> None:
        """Moves on to the next node, unless a concurrent request has already done so."""
        # Keys that belong to a dead or full node would delay every later submission.
        self.keys.reset()
        if self.current == failed:
            self.current = (failed + 1) % len(self.addresses)

    def connection_failed(self, node: int, error: OSError) -> Unavailable:
        """Moves on to the next node, and returns the exception to raise from `error`."""
        if isinstance(error, TimeoutError):
            self.silent.add(node)
        self.fail(node)
        address = self.addresses[node]
        return Unavailable(f"{address.name}: {f'{error}' or type(error).__name__}{proxy_hint(address)}")

    def read_response(self, node: int, response: Response, required: dict[str, type] | None) -> typing.Any:
        """See `read`."""
        document = self.read(node, response.status, response.retry_after, response.body, required)
        if response.key_shards and isinstance(document, dict):
            document = AdvisedDocument(document)
            document.key_shards = response.key_shards
        return document

    def read(self, node: int, status: int, retry_after: str | None, text: bytes, required: dict[str, type] | None) -> typing.Any:
        """Decodes a response. `required` has the names and types of the members that it must contain.

        Raises `Refused` if the request is wrong, and `Unavailable` if another node or a later retry may succeed. The latter includes
        responses that cannot be from a node, such as the error page of a proxy.
        """
        self.silent.discard(node)
        if required is RAW_RESPONSE and status == 200:
            return text
        try:
            document = json.loads(text.decode(errors="surrogatepass") or "null")
            is_json = True
        except (ValueError, RecursionError):
            document, is_json = None, False
        members = document if isinstance(document, dict) else {}
        if status < 300 and is_json and all(isinstance(members.get(member), kind) for member, kind in (required or {}).items()):
            return document
        summary = f"{self.addresses[node].name}: status {status}, " + (f"{text[:200].decode(errors='replace')!r}" if text else "empty body")
        is_temporary = status in (408, 421, 429) or (status == 409 and retry_after)
        if 400 <= status < 500 and not is_temporary and (members or status == 413):
            raise Refused(status, members or {"status": status, "detail": summary})
        self.fail(node)
        raise Unavailable(members.get("detail", summary) if status >= 300 else summary)


class RetryingTransport(NodeList):
    """The retry loop of the blocking and the async transport. It awaits only what a subclass returns as awaitable."""

    request_once: collections.abc.Callable[..., typing.Any]
    sleep: collections.abc.Callable[[float], typing.Any]

    def _reset(self) -> None:
        super()._reset()
        #: Follows recent response times, so that a slow cluster does not get every request several times.
        self.failover_seconds = FAILOVER_SECONDS

    async def request_with_retries(
        self,
        method: str,
        path: str,
        body: typing.Any = None,
        *,
        timeout: float = DEFAULT_TIMEOUT_SECONDS,
        wait: float = 0,
        limit: float = math.inf,
        is_idempotent: bool = False,
        required: dict[str, type] | None = None,
        headers: dict[str, str] | None = None,
    ) -> typing.Any:
        """Tries one node after another, and raises `Unavailable` after `timeout` seconds.

        `wait` is how long a node may hold the request on purpose, as in a long poll, and is added to the timeout. `limit` bounds the
        total time, including `wait`. If `is_idempotent`, a silent node is abandoned quickly.
        """
        data = encode_body(body)
        now = time.monotonic()
        deadline, hard_deadline = now + min(timeout or _SINGLE_ATTEMPT_SECONDS, limit), now + limit
        is_quick = is_idempotent and len(self.addresses) > 1
        silence = self.failover_seconds if is_quick else _SLOW_FAILOVER_SECONDS
        allowance = wait + len(data or b"") / _BODY_BYTES_PER_SECOND
        if self.current in self.silent:
            self.current = next((node for node in range(len(self.addresses)) if node not in self.silent), self.current)
        failure: Unavailable | None = None
        pauses = None
        while True:
            started, attempt_timeout = now, AttemptTimeout(silence + allowance)
            attempt_timeout.limit = min(deadline + wait, hard_deadline) - now
            attempt_timeout.extension = _LIVE_NODE_FACTOR * silence if is_quick else 0
            try:
                result = await resolved(self.request_once(method, path, data, attempt_timeout, required=required, headers=headers))
            except Unavailable as error:
                now, timed_out = time.monotonic(), isinstance(error.__cause__, TimeoutError)
                if not failure and is_idempotent:
                    # The time in a long poll that broke off must not use up the time for the failover.
                    deadline = min(deadline + min(wait, now - started), hard_deadline)
                # An attempt that the deadline cut short reveals less about the cause than the failure before it.
                failure = failure if failure and timed_out and attempt_timeout.limit < FAILOVER_SECONDS else error
            else:
                if is_quick and not wait:
                    latency = time.monotonic() - started - allowance
                    self.failover_seconds = min(max(FAILOVER_SECONDS, 2 * latency, self.failover_seconds / 2), _SLOW_FAILOVER_SECONDS)
                return result
            pauses = pauses or backoff_delays(deadline)
            if not timeout or now >= deadline:
                raise failure
            if timed_out:
                silence = min(2 * silence, _MAX_FAILOVER_SECONDS)
            elif (pause := next(pauses, None)) is None:
                raise failure
            else:
                await resolved(self.sleep(pause))
                now = time.monotonic()


class TimeBudget:
    """A timeout that several requests share."""

    def __init__(self, seconds: float) -> None:
        self.seconds = seconds
        self.deadline = time.monotonic() + seconds

    def remaining(self) -> float:
        """The timeout for the next request. A used-up budget does not return 0, which would allow one more full attempt."""
        return max(self.deadline - time.monotonic(), 1e-9) if self.seconds else 0


def backoff_delays(deadline: float) -> collections.abc.Iterator[float]:
    """The pauses between retries, with exponential backoff and jitter, until the deadline."""
    pause = 0.05
    while time.monotonic() + pause <= deadline:
        yield pause * random.uniform(0.5, 1)
        pause = min(1, pause * 2)


async def resolved(value: typing.Any) -> typing.Any:
    """Awaits the result of an async transport, and passes that of a blocking transport through."""
    return await value if isinstance(value, types.CoroutineType) else value


def run_blocking(coroutine: Async[A]) -> A:
    """Runs a coroutine without an event loop. With a blocking transport, it never suspends."""
    try:
        coroutine.send(None)
    except StopIteration as stop:
        return typing.cast(A, stop.value)
    raise RuntimeError("internal error: a synchronous client call tried to wait for an event loop")
