"""Writes rows into the history of a node, as an earlier process of it would have: no test can wait for a week.

The layouts are those of `Sources/Core/History`. So tests that use this also see that files of today are still read.
"""

import collections
import pathlib
import struct

COUNTS = ("accepted", "started", "completed", "failed", "cancelled", "expired", "failed_attempts", "timed_out", "cut_off", "waiting")


def write_history(data, node, rows, deploys=(), process=1):
    """Adds to the folder `data` of the node named `node`, which may run.

    rows: (seconds since 1970, task type, queue, figures). Figures are any of `COUNTS`; `wait` and `run`, the seconds of all its
    attempts; `paused`; and `error`, the cause of its failed attempts. `waiting` and `paused` belong to the type "".
    deploys: (seconds since 1970, version, task types). They replace the node's marks.
    process: another number for each call.
    """
    folder = pathlib.Path(data) / "past"
    folder.mkdir(parents=True, exist_ok=True)
    minutes = collections.defaultdict(list)
    for at, *cell in rows:
        minutes[int(at) // 60].append(cell)
    sheets = collections.defaultdict(bytes)
    for minute, cells in sorted(minutes.items()):
        sheets[minute // 60] += block(row(minute, cells))
    files = {f"{hour}.{node}.{process:x}.minutes": content for hour, content in sheets.items()}
    if deploys:
        files["marks"] = block(listed([
            part(b"\0" + text(version) * 2 + number(at * 1000) + listed([text(name) for name in types]) + number(at * 1000))
            for at, version, types in deploys]))
    for name, content in files.items():
        (folder / "planting").write_bytes(content)
        (folder / "planting").rename(folder / name)


def row(minute, cells):
    at = number(minute * 60_000)
    figures = [
        part(text(task_type) + text(queue) + b"".join(number(said.get(name, 0)) for name in COUNTS)
             + number(said.get("wait", 0) * 1000) + number(said.get("paused", False)) + sketch(said, "wait") + sketch(said, "run"))
        for task_type, queue, said in cells]
    errors = [
        part(number(checksum(text(task_type + said["error"]))) + text(task_type) + text(queue) + text(said["error"])
             + number(said["failed_attempts"]) + at + at)
        for task_type, queue, said in cells if "error" in said]
    return at + number(1 << minute % 60) + listed(figures) + listed(errors)


def sketch(figures, name):
    if name not in figures:
        return bytes(2)
    microseconds = max(8, int(figures[name] * 1e6))
    exponent = microseconds.bit_length() - 1
    return number((exponent - 2) * 8 + (microseconds >> exponent - 3 & 7)) + listed([number(figures.get("completed") or 1)])


def number(value):
    value = int(value)
    return bytes([value]) if value < 128 else bytes([value & 127 | 128]) + number(value >> 7)


def text(value):
    return number(len(value.encode())) + value.encode()


def listed(elements):
    return number(len(elements)) + b"".join(elements)


def part(content):
    return struct.pack("<H", len(content)) + content


def block(body):
    return b"\xff\xc0P\x01" + struct.pack("<II", len(body), checksum(body)) + body


def checksum(body):
    total, whole = len(body) + 1, len(body) // 8
    for word in (*struct.unpack_from(f"<{whole}Q", body), *body[8 * whole:]):
        total = (total ^ word) * 0x9E3779B97F4A7C15 % 2**64
        total ^= total >> 32
    return total % 2**32
