"""Writes metrics history files as an earlier process of the node would have, because a test cannot wait for a week of data.

The formats are those of `Sources/Core/History`, so tests that use this module also check that existing files stay readable.
"""

import collections
import pathlib
import struct

COUNTS = ("accepted", "started", "completed", "failed", "cancelled", "expired", "failed_attempts", "timed_out", "cut_off", "waiting")


def write_history(data, node, rows, deploys=(), process=1):
    """Adds history to the data directory `data` of the node named `node`. The node may be running.

    rows: (Unix time, task type, queue, stats). The keys of stats are any of `COUNTS`; `wait` and `run`, the duration of each
    attempt in seconds; `paused`; and `error`, the cause of the failed attempts. `waiting` and `paused` belong to the type "".
    deploys: (Unix time, version, task types). These replace the node's existing marks.
    process: a process id for the file names. Use a different one for each call.
    """
    directory = pathlib.Path(data) / "past"
    directory.mkdir(parents=True, exist_ok=True)
    minutes = collections.defaultdict(list)
    for at, *cell in rows:
        minutes[int(at) // 60].append(cell)
    segments = collections.defaultdict(bytes)
    for minute, cells in sorted(minutes.items()):
        segments[minute // 60] += encode_block(encode_row(minute, cells))
    files = {f"{hour}.{node}.{process:x}.minutes": content for hour, content in segments.items()}
    if deploys:
        files["marks"] = encode_block(
            encode_list(
                [
                    encode_record(
                        b"\0"
                        + encode_string(version) * 2
                        + encode_varint(at * 1000)
                        + encode_list([encode_string(name) for name in types])
                        + encode_varint(at * 1000)
                    )
                    for at, version, types in deploys
                ]
            )
        )
    for name, content in files.items():
        (directory / "partial").write_bytes(content)
        (directory / "partial").rename(directory / name)


def encode_row(minute, cells):
    at = encode_varint(minute * 60_000)
    records = [
        encode_record(
            encode_string(task_type)
            + encode_string(queue)
            + b"".join(encode_varint(values.get(name, 0)) for name in COUNTS)
            + encode_varint(values.get("wait", 0) * 1000)
            + encode_varint(values.get("paused", False))
            + encode_sketch(values, "wait")
            + encode_sketch(values, "run")
        )
        for task_type, queue, values in cells
    ]
    errors = [
        encode_record(
            encode_varint(checksum(encode_string(task_type + values["error"])))
            + encode_string(task_type)
            + encode_string(queue)
            + encode_string(values["error"])
            + encode_varint(values["failed_attempts"])
            + at
            + at
        )
        for task_type, queue, values in cells
        if "error" in values
    ]
    return at + encode_varint(1 << minute % 60) + encode_list(records) + encode_list(errors)


def encode_sketch(stats, name):
    if name not in stats:
        return bytes(2)
    microseconds = max(8, int(stats[name] * 1e6))
    exponent = microseconds.bit_length() - 1
    return encode_varint((exponent - 2) * 8 + (microseconds >> exponent - 3 & 7)) + encode_list([encode_varint(stats.get("completed") or 1)])


def encode_varint(value):
    value = int(value)
    return bytes([value]) if value < 128 else bytes([value & 127 | 128]) + encode_varint(value >> 7)


def encode_string(value):
    return encode_varint(len(value.encode())) + value.encode()


def encode_list(elements):
    return encode_varint(len(elements)) + b"".join(elements)


def encode_record(content):
    return struct.pack("<H", len(content)) + content


def encode_block(body):
    return b"\xff\xc0P\x01" + struct.pack("<II", len(body), checksum(body)) + body


def checksum(body):
    total, word_count = len(body) + 1, len(body) // 8
    for word in (*struct.unpack_from(f"<{word_count}Q", body), *body[8 * word_count :]):
        total = (total ^ word) * 0x9E3779B97F4A7C15 % 2**64
        total ^= total >> 32
    return total % 2**32
