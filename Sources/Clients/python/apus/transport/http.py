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

#: The most bytes in one read from a socket. For a buffer of 128 KiB or more, `malloc` would map and unmap memory in every read.
SOCKET_BYTES = 1 << 16


class Address(typing.NamedTuple):
    """The address of a node, or of a proxy."""

    host: str
    port: int
    #: The path prefix under which a reverse proxy serves the node.
    path: str
    is_secure: bool
    #: `Host` and `Authorization`. A login in the URL replaces the token, which the reverse proxy must then add.
    headers: dict[str, str]
    #: The forward proxy through which the node is reached.
    proxy: Address | None = None

    @classmethod
    def of(cls, url: str, token: str = "") -> Address:
        parts = urllib.parse.urlsplit(url if "//" in url else f"http://{url}")
        if parts.scheme not in ("http", "https") or not parts.hostname:
            raise ValueError(f"{url!r} is not a valid node address: expected a URL such as http://127.0.0.1:8000")
        is_secure = parts.scheme == "https"
        login = f"{urllib.parse.unquote(parts.username or '')}:{urllib.parse.unquote(parts.password or '')}"
        headers = {"Authorization": f"Basic {base64.b64encode(login.encode()).decode()}"} if parts.username else {}
        if token:
            headers.setdefault("Authorization", f"Bearer {token}")
        host = f"[{parts.hostname}]" if ":" in parts.hostname else parts.hostname.encode("idna").decode()
        default_port = 443 if is_secure else 80
        headers["Host"] = host if parts.port in (None, default_port) else f"{host}:{parts.port}"
        return cls(parts.hostname, parts.port or default_port, parts.path.rstrip("/"), is_secure, headers)

    @property
    def name(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"


@functools.cache
def tls_context() -> ssl.SSLContext:
    """Trusts the system's certificate authorities, or those in `SSL_CERT_FILE`."""
    return ssl.create_default_context()


class Response(typing.NamedTuple):
    status: int
    retry_after: str | None
    body: bytes
    #: The connection cannot be reused.
    is_last: bool
    key_shards: str = ""


class ResponseParser:
    """Parses one HTTP/1.1 response incrementally, for both the blocking and the async transport.

    `http.client` needs twice the CPU time for a request, and sends it in two packets.
    """

    STATUS = re.compile(rb"HTTP/1\.([01]) (\d\d\d)(?: |$)")
    RELEVANT_HEADER = re.compile(rb"\r\n(content-length|connection|transfer-encoding|retry-after|apus-key-shards):([^\r]*)")
    #: The size limit of the response head, and of a chunk's size line.
    HEAD_BYTES = 1 << 16
    #: The size limit of the body. A node buffers no more than this for all of its responses together.
    BODY_BYTES = 256 << 20

    def __init__(self, method: str) -> None:
        self.method = method
        self.buffer = bytearray()
        self.has_data = False
        self.is_eof = False
        self.steps: collections.abc.Generator[None, None, Response] | None = None

    def take(self, data: bytes) -> Response | None:
        """Consumes received bytes, where empty `data` means EOF. Returns None until the response is complete.

        Raises `ConnectionError` if the response is invalid or truncated.
        """
        if not self.steps:
            if response := self._plain_response(data):
                self.has_data = True
                return response
            self.steps = self._response()
        self.buffer += data
        self.has_data, self.is_eof = self.has_data or bool(data), not data
        try:
            next(self.steps)
        except StopIteration as stop:
            return typing.cast(Response, stop.value)
        if not data:
            raise ConnectionResetError("the server closed the connection")
        return None

    def _plain_response(self, data: bytes) -> Response | None:
        """A shortcut for the usual response: successful, received whole, and without a header that changes its handling."""
        head, separator, body = data.partition(b"\r\n\r\n")
        if not separator or self.method not in ("GET", "POST") or not head.startswith((b"HTTP/1.1 200 ", b"HTTP/1.1 202 ")):
            return None
        headers = dict(self.RELEVANT_HEADER.findall(head.lower()))
        key_shards = headers.pop(b"apus-key-shards", b"").strip().decode("latin-1")
        if len(head) + len(separator) > self.HEAD_BYTES or headers != {b"content-length": b" %d" % len(body)}:
            return None
        return Response(int(head[9:12]), None, body, False, key_shards)

    def _response(self) -> collections.abc.Generator[None, None, Response]:
        status = 100
        while status < 200:
            status_line, *lines = (yield from self._until(b"\r\n\r\n")).split(b"\r\n")
            if not (match := self.STATUS.match(status_line)):
                raise ConnectionError(f"the response is not HTTP: {status_line[:80]!r}")
            status, is_http_1_0 = int(match[2]), match[1] == b"0"
        if self.method == "CONNECT":
            return Response(status, None, b"", status >= 300)
        headers = {name.lower(): value.strip() for name, _, value in (line.partition(b":") for line in lines)}
        connection = headers.get(b"connection", b"").lower()
        is_last = b"close" in connection or is_http_1_0 and b"keep-alive" not in connection
        if self.method == "HEAD" or status in (204, 304):
            body = b""
        elif b"chunked" in headers.get(b"transfer-encoding", b"").lower():
            body = yield from self._chunks()
        elif b"content-length" in headers:
            self._check_size(size := self._length(headers[b"content-length"], 10))
            body = yield from self._exactly(size)
        else:
            while not self.is_eof:
                self._check_size(len(self.buffer))
                yield
            body, is_last = bytes(self.buffer), True
        return Response(
            status,
            headers.get(b"retry-after", b"").decode("latin-1") or None,
            body,
            is_last or bool(self.buffer),
            headers.get(b"apus-key-shards", b"").lower().decode("latin-1"),
        )

    def _chunks(self) -> collections.abc.Generator[None, None, bytes]:
        body = bytearray()
        while size := self._length((yield from self._until(b"\r\n")).partition(b";")[0].strip(), 16):
            self._check_size(len(body) + size)
            body += (yield from self._exactly(size + 2))[:-2]
        while (yield from self._until(b"\r\n")):
            pass
        return bytes(body)

    def _until(self, delimiter: bytes) -> collections.abc.Generator[None, None, bytes]:
        while (position := self.buffer.find(delimiter, 0, self.HEAD_BYTES)) < 0:
            if len(self.buffer) >= self.HEAD_BYTES:
                raise ConnectionError(f"the response is not HTTP: {bytes(self.buffer[:80])!r}")
            yield
        text = bytes(self.buffer[:position])
        del self.buffer[: position + len(delimiter)]
        return text

    def _exactly(self, count: int) -> collections.abc.Generator[None, None, bytes]:
        while len(self.buffer) < count:
            yield
        text = bytes(memoryview(self.buffer)[:count])
        del self.buffer[:count]
        return text

    def _check_size(self, size: int) -> None:
        if size > self.BODY_BYTES:
            raise ConnectionError(f"the response body exceeds {self.BODY_BYTES} bytes: check that this address is an Apus node")

    @staticmethod
    def _length(text: bytes, base: int) -> int:
        with contextlib.suppress(ValueError):
            if text.isalnum():
                return int(text, base)
        raise ConnectionError(f"the response has an invalid length: {text[:80]!r}")


def is_stale(error: OSError, parser: ResponseParser) -> bool:
    """Whether an error on a reused connection suggests that the server closed it while it was idle. So does status 408."""
    return not parser.has_data and not isinstance(error, TimeoutError)


class RawBody(bytes):
    """A request body that is sent without JSON encoding."""


#: Pass this as `required` to get the response body as bytes.
RAW_RESPONSE: dict[str, type] = {}


def encode_body(body: typing.Any) -> bytes | None:
    return body if body is None or isinstance(body, RawBody) else to_json(body)


def quote_header(text: str) -> str:
    """Encodes a string for a structured header field (RFC 9651)."""
    if text.isascii() and text.isprintable():
        return '"' + text.replace("\\", "\\\\").replace('"', '\\"') + '"'
    return '%"' + "".join(chr(byte) if 0x20 <= byte < 0x7F and byte not in b'%"' else f"%{byte:02x}" for byte in safe_text(text).encode()) + '"'


def request_head(address: Address, method: str, path: str, headers: dict[str, str]) -> bytes:
    """The request line and the headers, without `Content-Length` and the final line breaks."""
    if address.proxy and not address.is_secure:
        headers = address.headers | headers | _proxy_headers(address)
        return _encode_head(method, f"http://{address.headers['Host']}", address.path + path, *headers.items())
    return _encode_head(method, "", address.path + path, *(address.headers | headers).items())


@functools.lru_cache(maxsize=256)
def _encode_head(method: str, origin: str, path: str, *headers: tuple[str, str]) -> bytes:
    lines = [f"{method} {origin}{urllib.parse.quote(path, safe=string.punctuation)} HTTP/1.1", *(f"{name}: {value}" for name, value in headers)]
    for line in lines:
        if "\r" in line or "\n" in line:
            raise ValueError(f"a request header must not contain a line break: {line!r}")
    return "\r\n".join(lines).encode()


def build_request(address: Address, method: str, path: str, body: bytes | None, headers: dict[str, str] | None) -> bytes:
    head = request_head(address, method, path, ({"Content-Type": "application/json"} if body else {}) | (headers or {}))
    return b"%s\r\nContent-Length: %d\r\n\r\n%s" % (head, len(body or b""), body or b"")


def liveness_request(address: Address) -> bytes:
    return build_request(address, "GET", "/livez", None, None)


def _proxy_headers(address: Address) -> dict[str, str]:
    login = address.proxy.headers.get("Authorization") if address.proxy else None
    return {"Proxy-Authorization": login} if login else {}


def tunnel_request(address: Address) -> bytes:
    """The CONNECT request for a node behind a forward proxy. It has no token, because it is sent in clear text."""
    authority = address.name.encode("idna").decode()
    headers = "".join(f"{name}: {value}\r\n" for name, value in ({"Host": authority} | _proxy_headers(address)).items())
    return f"CONNECT {authority} HTTP/1.1\r\n{headers}\r\n".encode()


def check_tunnel(response: Response) -> None:
    if response.status >= 300:
        raise ConnectionError(f"the proxy rejected CONNECT with status {response.status}")
