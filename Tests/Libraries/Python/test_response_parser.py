"""The HTTP response parser shared by all Python clients and workers, tested with `http.client` as the oracle."""

import http.client
import io
import random
import types

import apus
import pytest


def random_response(rng):
    """Returns a random response that a node or proxy could send, and the kind of its body framing."""
    body = rng.randbytes(rng.choice([0, 1, 20, 3000])) + rng.choice([b"", b"\r\n", b"\r\n0\r\n\r\n"])
    lines = [b"HTTP/1.%d %d%s" % (rng.randrange(2), rng.choice([200, 202, 422, 503]), rng.choice([b" ", b" Some words"]))]
    lines += rng.sample([b"Retry-After: 2", b"x-other:a: b", rng.choice([b"connection: Close", b"Connection: keep-alive"])], rng.randrange(4))
    if (framing := rng.choice(["length", "chunks", "end"])) == "length":
        lines.append(rng.choice([b"Content-Length: %d", b"content-length:%d"]) % len(body))
    elif framing == "chunks":
        lines.append(b"Transfer-Encoding: chunked")
        chunks = b"".join(b"%X%s\r\n%s\r\n" % (len(part), rng.choice([b"", b";a=b"]), part) for part in split_randomly(body, rng))
        body = chunks + rng.choice([b"0\r\n\r\n", b"0\r\nTrailer: x\r\n\r\n"])
    return rng.choice([b"", b"HTTP/1.1 100 Continue\r\n\r\n"]) + b"\r\n".join([*lines, b"", body]), framing


def split_randomly(text, rng):
    boundaries = sorted({0, len(text), *(rng.randint(0, len(text)) for _ in range(rng.choice([0, 3, 200])))})
    return [text[begin:end] for begin, end in zip(boundaries, boundaries[1:], strict=False)]


def parse(packets, method="GET"):
    """Feeds the packets to a parser, followed by end of stream, and returns the response."""
    parser = apus.transport.http.ResponseParser(method)
    return next(response for packet in [*packets, b""] if (response := parser.take(packet)))


def test_parsing_does_not_depend_on_packet_boundaries():
    rng = random.Random(1)
    for _ in range(1000):
        text, _ = random_response(rng)
        oracle = http.client.HTTPResponse(types.SimpleNamespace(makefile=lambda _, text=text: io.BytesIO(text)))
        oracle.begin()
        assert parse(split_randomly(text, rng)) == (oracle.status, oracle.getheader("Retry-After"), oracle.read(), oracle.will_close, ""), text


def test_a_truncated_response_raises():
    rng = random.Random(2)
    for text, framing in (random_response(rng) for _ in range(1000)):
        if framing != "end":
            with pytest.raises(ConnectionError):
                parse(split_randomly(text[: rng.randrange(len(text))], rng))


def test_a_corrupt_response_is_parsed_or_raises_connection_error():
    rng = random.Random(3)
    rejected = 0
    for _ in range(3000):
        text = bytearray(random_response(rng)[0])
        offset = rng.randrange(min(len(text), 120))
        text[offset : offset + rng.randrange(3)] = rng.choice([b"", b"-", b"\r\n", b"\xff", b":", b"9" * 5000])
        try:
            parse(split_randomly(bytes(text), rng))
        except ConnectionError:
            rejected += 1
    assert 300 < rejected < 2700


def test_key_advice_is_read_whether_the_response_arrives_whole_or_in_parts():
    text = b"HTTP/1.1 202 Accepted\r\nApus-Key-Shards: 0f\r\nContent-Length: 2\r\n\r\n{}"
    assert parse([text]) == parse([text[:9], text[9:]]) == (202, None, b"{}", False, "0f")


def test_head_and_204_responses_have_no_body():
    assert parse([b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\n"], "HEAD") == (200, None, b"", False, "")
    assert parse([b"HTTP/1.1 204\r\n\r\n"]) == (204, None, b"", False, "")


def test_a_connection_with_trailing_bytes_is_not_reused():
    assert parse([b"HTTP/1.1 200 OK\r\nContent-Length: 1\r\n\r\n12"]) == (200, None, b"1", True, "")


def test_the_response_head_has_a_size_limit():
    def head(count):
        return b"HTTP/1.1 204 ".ljust(count - 4, b"x") + b"\r\n\r\n"

    assert parse([head(apus.transport.http.ResponseParser.HEAD_BYTES)]).status == 204
    with pytest.raises(ConnectionError, match="not HTTP"):
        parse([head(apus.transport.http.ResponseParser.HEAD_BYTES + 1)])


def test_a_line_break_in_a_header_value_is_rejected():
    with pytest.raises(ValueError, match="line break"):
        apus.Client("127.0.0.1:1").upload(b"", content_type="text/plain\r\nAuthorization: x")


@pytest.mark.parametrize(
    "url, host",
    [
        ("https://Example.org/apus", "example.org"),
        ("http://example.org:80", "example.org"),
        ("[::1]:8000", "[::1]:8000"),
        ("https://bücher.example:80", "xn--bcher-kva.example:80"),
    ],
)
def test_the_host_header_is_normalized_as_in_browsers(url, host):
    assert f"\r\nHost: {host}\r\n".encode() in apus.transport.http.build_request(apus.transport.http.Address.of(url), "GET", "/", None, None)
