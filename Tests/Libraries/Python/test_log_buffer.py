"""The format and the bounds of an attempt's captured log lines, without a node."""

import dataclasses
import json
import logging
import mmap
import os
import random

import apus
import pytest
from apus.codec import current_codec
from apus.context import NO_ATTEMPT
from apus.process_state import process_state
from apus.worker.log_capture import AttemptLog, last_log_lines
from apus.worker.log_ring import LogRing
from apus.worker.outcomes import Outcome, error_document

pytestmark = pytest.mark.python_versions

PREFIX = "12:30:45.123 INFO shop.mail: "


def record(message: object, **fields: object) -> logging.LogRecord:
    return logging.makeLogRecord({"name": "shop.mail", "levelname": "INFO", "msg": message, "created": 45_045.123, "msecs": 123} | fields)


def log_of(*messages: object, **fields: object) -> AttemptLog:
    log = AttemptLog(dataclasses.replace(NO_ATTEMPT, task_type="former"), "mail")
    for message in messages:
        log.add(record(message, **fields))
    return log


def lines_of(*messages: object, **fields: object) -> list[str]:
    return json.loads(log_of(*messages, **fields).serialize())


def json_size(lines: list[str]) -> int:
    return len(json.dumps(lines, separators=(",", ":")))


def test_the_format_of_records() -> None:
    assert log_of().serialize() == b""
    assert lines_of("sent %d\r\nof 3\n", args=(2,)) == [f"{PREFIX}sent 2", "  of 3"]
    assert lines_of("failed", exc_info=(KeyError, KeyError(7), None)) == [f"{PREFIX}failed", "  KeyError: 7"]
    assert lines_of("%d", args=("x",)) == ["a record of the logger shop.mail cannot be formatted: TypeError"]


@pytest.mark.parametrize("excess", [0, 1])
def test_each_limit(excess: int) -> None:
    assert lines_of(*range(100 + excess)) == [f"{PREFIX}{n + excess}" for n in range(100)]
    assert lines_of("x" * (1000 - len(PREFIX) + excess)) == [PREFIX.ljust(1000, "x")]
    lines = ["y" * (164 + excess), *["x" * 1000] * 8]
    assert (json_size(lines), last_log_lines(lines)) == (8192 + excess, lines[excess:])


def test_any_messages_leave_the_longest_suffix_within_the_limits() -> None:
    seed = int(os.environ.get("APUS_SEED", "1"))
    generator = random.Random(seed)
    pieces = ["a", "é", "日", "😀", "\ud800", "\udfff", "\0", "\x1b[2J", "\n", "\u2028", '"', "\\", "%s", ',"logs":']
    ring = LogRing(mmap.mmap(-1, LogRing.SIZE), 0)
    for number in range(200):
        log, expected = log_of(), []
        log.mirror = lambda line, lease=f"{number}": ring.append(lease, line)
        alphabet, longest = generator.sample(pieces, 3), generator.choice([3, 50, 1500])
        for _ in range(generator.randint(1, 5 if longest > 50 else 130)):
            message = "".join(generator.choices(alphabet, k=generator.randint(0, longest))) + "."
            log.add(record(message))
            text = (PREFIX + message.replace("\n", "\n  ")).encode(errors="backslashreplace")
            expected += [line[:1000].decode(errors="ignore") for line in text.split(b"\n")]
        logs = log.serialize()
        lines = json.loads(logs)
        assert 1 <= len(lines) <= 100 and len(logs) <= 8192 and lines == expected[-len(lines) :], (seed, number)
        assert len(lines) in (100, len(expected)) or json_size(expected[-len(lines) - 1 :]) > 8192, (seed, number)
        assert ring.serialize(f"{number}") == logs, (seed, number)
        outcome = Outcome.failed("lease", error_document(message, message))
        assert json.loads(outcome.with_logs(logs).text)["error"]["logs"] == lines and outcome.with_logs(logs).without_logs() == outcome


def test_the_ring_keeps_its_last_lines_and_skips_a_partly_written_one() -> None:
    memory = mmap.mmap(-1, LogRing.SIZE)
    ring = LogRing(memory, 0)
    for line in ("oldest", "damaged", "intact"):
        ring.append("quiet", line)
    for _ in range(997):
        ring.append("busy", "x" * 1000)
    memory[memory.find(b"damaged")] = 0
    assert ring.serialize("quiet") == b'["oldest","intact"]'
    ring.append("busy", "")
    assert (ring.serialize("quiet"), ring.serialize("unknown")) == (b'["intact"]', b"")


@pytest.mark.parametrize("covered", ["mail", "former"])
def test_a_codec_that_expands_its_input_gets_fewer_lines(monkeypatch, covered: str) -> None:
    monkeypatch.setattr(process_state, "codec", None)
    apus.use_codec(lambda data: data.hex().encode(), lambda data: bytes.fromhex(data.decode()), types=[covered])
    logs = log_of(*["x" * 1000] * 20, "last").serialize()
    assert len(logs) <= 16_384 and b"last" not in logs and current_codec().read(json.loads(logs))[-1] == f"{PREFIX}last"
