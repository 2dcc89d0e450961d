"""The reader of HTTP answers that all Python clients and workers share. `http.client` is its oracle."""

import http.client
import io
import random
import sys
import types

import pytest
from conftest import LIBRARY

sys.path.insert(0, str(LIBRARY.parent))
import apus


def drawn(draw):
    """An answer as a node or a proxy may give it."""
    body = draw.randbytes(draw.choice([0, 1, 20, 3000])) + draw.choice([b"", b"\r\n", b"\r\n0\r\n\r\n"])
    lines = [b"HTTP/1.%d %d%s" % (draw.randrange(2), draw.choice([200, 202, 422, 503]), draw.choice([b" ", b" Some words"]))]
    lines += draw.sample([b"Retry-After: 2", b"x-other:a: b", draw.choice([b"connection: Close", b"Connection: keep-alive"])], draw.randrange(4))
    if (framing := draw.choice(["length", "chunks", "end"])) == "length":
        lines.append(draw.choice([b"Content-Length: %d", b"content-length:%d"]) % len(body))
    elif framing == "chunks":
        lines.append(b"Transfer-Encoding: chunked")
        chunks = b"".join(b"%X%s\r\n%s\r\n" % (len(part), draw.choice([b"", b";a=b"]), part) for part in parts(body, draw))
        body = chunks + draw.choice([b"0\r\n\r\n", b"0\r\nTrailer: x\r\n\r\n"])
    return draw.choice([b"", b"HTTP/1.1 100 Continue\r\n\r\n"]) + b"\r\n".join([*lines, b"", body]), framing


def parts(text, draw):
    cuts = sorted({0, len(text), *(draw.randint(0, len(text)) for _ in range(draw.choice([0, 3, 200])))})
    return [text[begin:end] for begin, end in zip(cuts, cuts[1:], strict=False)]


def read(packets, method="GET"):
    """Then the connection ends."""
    reader = apus.transport.http.ResponseParser(method)
    return next(answer for packet in [*packets, b""] if (answer := reader.take(packet)))


def test_an_answer_is_the_same_in_any_packets():
    draw = random.Random(1)
    for _ in range(1000):
        text, _ = drawn(draw)
        oracle = http.client.HTTPResponse(types.SimpleNamespace(makefile=lambda _, text=text: io.BytesIO(text)))
        oracle.begin()
        assert read(parts(text, draw)) == (oracle.status, oracle.getheader("Retry-After"), oracle.read(), oracle.will_close), text


def test_half_an_answer_is_none():
    draw = random.Random(2)
    for text, framing in (drawn(draw) for _ in range(1000)):
        if framing != "end":
            with pytest.raises(ConnectionError):
                read(parts(text[:draw.randrange(len(text))], draw))


def test_a_damaged_answer_is_read_or_refused():
    draw = random.Random(3)
    refused = 0
    for _ in range(3000):
        text = bytearray(drawn(draw)[0])
        place = draw.randrange(min(len(text), 120))
        text[place:place + draw.randrange(3)] = draw.choice([b"", b"-", b"\r\n", b"\xff", b":", b"9" * 5000])
        try:
            read(parts(bytes(text), draw))
        except ConnectionError:
            refused += 1
    assert 300 < refused < 2700


def test_some_answers_have_no_body():
    assert read([b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\n"], "HEAD") == (200, None, b"", False)
    assert read([b"HTTP/1.1 204\r\n\r\n"]) == (204, None, b"", False)


def test_a_connection_that_brings_more_than_the_answer_is_not_used_again():
    assert read([b"HTTP/1.1 200 OK\r\nContent-Length: 1\r\n\r\n12"]) == (200, None, b"1", True)


def test_a_head_has_a_limit():
    def head(count):
        return b"HTTP/1.1 204 ".ljust(count - 4, b"x") + b"\r\n\r\n"

    assert read([head(apus.transport.http.ResponseParser.HEAD_BYTES)]).status == 204
    with pytest.raises(ConnectionError, match="not HTTP"):
        read([head(apus.transport.http.ResponseParser.HEAD_BYTES + 1)])


def test_no_header_brings_another_one():
    with pytest.raises(ValueError, match="line break"):
        apus.Client("127.0.0.1:1").upload(b"", content_type="text/plain\r\nAuthorization: x")


@pytest.mark.parametrize("url, host", [
    ("https://Example.org/apus", "example.org"), ("http://example.org:80", "example.org"), ("[::1]:8000", "[::1]:8000"),
    ("https://bücher.example:80", "xn--bcher-kva.example:80")])
def test_the_host_is_named_as_browsers_do(url, host):
    assert f"\r\nHost: {host}\r\n".encode() in apus.transport.http.build_request(apus.transport.http.Address.of(url), "GET", "/", None, None)
