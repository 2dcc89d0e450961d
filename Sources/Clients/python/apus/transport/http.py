"""Builds HTTP/1.1 requests and parses responses, without any I/O."""

from __future__ import annotations

import base64
import collections
import collections.abc
import contextlib
import functools
import re
import ssl
import string
import typing
import urllib.parse

from apus.encoding import safe_text, to_json
from apus.errors import Refused
from apus.options import option_to_json


class Address(typing.NamedTuple):
    """Of a node, or of a proxy before it."""

    host: str
    port: int
    #: Below which the proxy has the node.
    path: str
    is_secure: bool
    #: `Host`, and who asks: the login of a proxy, which then has to add a token itself, or else the token.
    headers: dict[str, str]

    @classmethod
    def of(cls, url: str, token: str = "") -> Address:
        parts = urllib.parse.urlsplit(url if "//" in url else f"http://{url}")
        if parts.scheme not in ("http", "https") or not parts.hostname:
            raise ValueError(f"{url!r} is no address of a node: expected one such as http://127.0.0.1:8000")
        is_secure = parts.scheme == "https"
        login = f"{urllib.parse.unquote(parts.username or '')}:{urllib.parse.unquote(parts.password or '')}"
        headers = {"Authorization": f"Basic {base64.b64encode(login.encode()).decode()}"} if parts.username else {}
        if token:
            headers.setdefault("Authorization", f"Bearer {token}")
        host = f"[{parts.hostname}]" if ":" in parts.hostname else parts.hostname.encode("idna").decode()
        usual = 443 if is_secure else 80
        headers["Host"] = host if parts.port in (None, usual) else f"{host}:{parts.port}"
        return cls(parts.hostname, parts.port or usual, parts.path.rstrip("/"), is_secure, headers)

    @property
    def name(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"


@functools.cache
def tls_context() -> ssl.SSLContext:
    """Believes whom the system does, or `SSL_CERT_FILE`."""
    return ssl.create_default_context()


class Response(typing.NamedTuple):
    status: int
    retry_after: str | None
    body: bytes
    #: Its connection takes no further request.
    is_last: bool


class ResponseParser:
    """Reads one answer in HTTP/1.1 from what a connection brings, for threads and for event loops.

    With `http.client` a request takes twice the processor time, and leaves in two packets.
    """

    STATUS = re.compile(rb"HTTP/1\.([01]) (\d\d\d)(?: |$)")
    #: Of a head, or of the line before a chunk.
    HEAD_BYTES = 1 << 16

    def __init__(self, method: str) -> None:
        self.method = method
        self.received = bytearray()
        self.has_ended = False
        self.steps = self.answer()

    def take(self, data: bytes) -> Response | None:
        """No data: the connection has ended. None: there is more to come. Raises `ConnectionError` if there will be no answer."""
        self.received += data
        self.has_ended = not data
        try:
            next(self.steps)
        except StopIteration as end:
            return typing.cast(Response, end.value)
        if not data:
            raise ConnectionResetError("it has closed the connection")
        return None

    def answer(self) -> collections.abc.Generator[None, None, Response]:
        status = 100
        while status < 200:
            first, *lines = (yield from self.until(b"\r\n\r\n")).split(b"\r\n")
            if not (found := self.STATUS.match(first)):
                raise ConnectionError(f"its answer is no HTTP: {first[:80]!r}")
            status, is_old = int(found[2]), found[1] == b"0"
        told = {name.lower(): value.strip() for name, _, value in (line.partition(b":") for line in lines)}
        connection = told.get(b"connection", b"").lower()
        is_last = b"close" in connection or is_old and b"keep-alive" not in connection
        if self.method == "HEAD" or status in (204, 304):
            body = b""
        elif b"chunked" in told.get(b"transfer-encoding", b"").lower():
            body = yield from self.chunks()
        elif b"content-length" in told:
            body = yield from self.exactly(self.length(told[b"content-length"], 10))
        else:
            while not self.has_ended:
                yield
            body, is_last = bytes(self.received), True
        return Response(status, told.get(b"retry-after", b"").decode("latin-1") or None, body, is_last or bool(self.received))

    def chunks(self) -> collections.abc.Generator[None, None, bytes]:
        chunks = []
        while size := self.length((yield from self.until(b"\r\n")).partition(b";")[0].strip(), 16):
            chunks.append((yield from self.exactly(size + 2))[:-2])
        while (yield from self.until(b"\r\n")):
            pass
        return b"".join(chunks)

    def until(self, end: bytes) -> collections.abc.Generator[None, None, bytes]:
        while (place := self.received.find(end, 0, self.HEAD_BYTES)) < 0:
            if len(self.received) >= self.HEAD_BYTES:
                raise ConnectionError(f"its answer is no HTTP: {bytes(self.received[:80])!r}")
            yield
        text = bytes(self.received[:place])
        del self.received[:place + len(end)]
        return text

    def exactly(self, count: int) -> collections.abc.Generator[None, None, bytes]:
        while len(self.received) < count:
            yield
        text = bytes(memoryview(self.received)[:count])
        del self.received[:count]
        return text

    @staticmethod
    def length(text: bytes, base: int) -> int:
        with contextlib.suppress(ValueError):
            if text.isalnum():
                return int(text, base)
        raise ConnectionError(f"its answer has no length: {text[:80]!r}")


class RawBody(bytes):
    """A body that is sent as it is."""


#: What a request wants whose answer is no JSON.
RAW_RESPONSE: dict[str, type] = {}


def encode_body(body: typing.Any) -> bytes | None:
    return body if body is None or isinstance(body, RawBody) else to_json(body)


def quote_header(text: str) -> str:
    """A text in a header, by RFC 9651."""
    if text.isascii() and text.isprintable():
        return '"' + text.replace("\\", "\\\\").replace('"', '\\"') + '"'
    return '%"' + "".join(chr(byte) if 0x20 <= byte < 0x7F and byte not in b'%"' else f"%{byte:02x}" for byte in safe_text(text).encode()) + '"'


def path_segment(name: typing.Any) -> str:
    """An id or a name as one part of a path. It may come from a stranger, as from the URL of a page."""
    text = f"{option_to_json(name)}"
    # A proxy may undo the escapes, and then follows the dots to another route.
    if not text or {".", ".."} & set(text.split("/")):
        raise Refused(404, {"status": 404, "detail": f"{text!r} can be no name and no id"})
    return urllib.parse.quote(text, safe="")


def request_head(address: Address, method: str, path: str, headers: dict[str, str]) -> bytes:
    """A request up to the length of its body."""
    target = urllib.parse.quote(address.path + path, safe=string.punctuation)
    lines = [f"{method} {target} HTTP/1.1", *(f"{name}: {value}" for name, value in (address.headers | headers).items())]
    for line in lines:
        if "\r" in line or "\n" in line:
            raise ValueError(f"a line of a request must not have a line break: {line!r}")
    return "\r\n".join(lines).encode()


def build_request(address: Address, method: str, path: str, body: bytes | None, headers: dict[str, str] | None) -> bytes:
    head = request_head(address, method, path, ({"Content-Type": "application/json"} if body else {}) | (headers or {}))
    return b"%s\r\nContent-Length: %d\r\n\r\n%s" % (head, len(body or b""), body or b"")
