"""Backups of a cluster as files: what `Client.backup` and `Client.restore` do."""

from __future__ import annotations

import collections
import collections.abc
import contextlib
import json
import os
import pathlib
import tempfile
import time
import typing
import zlib

from apus.errors import Unavailable
from apus.forks import ProcessLocal
from apus.logs import log
from apus.transport.blocking import Transport
from apus.transport.nodes import NodeList, backoff_delays

#: What is sent in one request, unless a single line is longer.
_RESTORE_REQUEST_BYTES = 1 << 20


class _BackupTransport(Transport):
    """The nodes of a client, for bodies that are lines of JSON."""

    def __init__(self, nodes: typing.Any, timeout: float) -> None:
        if not isinstance(nodes, NodeList):
            raise NotImplementedError("a cluster in memory has no backups")
        self.addresses = nodes.addresses
        self.timeout = timeout
        ProcessLocal.__init__(self)

    def read(self, node: int, status: int, retry_after: str | None, text: bytes, required: dict[str, type] | None) -> typing.Any:
        if required is not None or status != 200:
            return super().read(node, status, retry_after, text, required)
        if _last_line(text).get("kind") not in ("more", "end"):
            self.fail(node)
            raise Unavailable(f"{self.addresses[node].name}: the answer is no page of a backup")
        return text

    def repeat(self, method: str, path: str, body: bytes | None = None, required: dict[str, type] | None = None) -> typing.Any:
        """Asks one node after the other. A page may be asked for again, and lines may be sent again."""
        pauses = backoff_delays(time.monotonic() + self.timeout)
        while True:
            try:
                return self.request_once(method, path, body, max(30, self.timeout), required=required)
            except Unavailable:
                if (pause := next(pauses, None)) is None:
                    raise
            self.sleep(pause)


def _last_line(lines: bytes) -> dict[str, typing.Any]:
    """The last line; empty if it is no object."""
    try:
        line = json.loads(lines[lines.rfind(b"\n", 0, -1) + 1:])
    except ValueError:
        return {}
    return line if isinstance(line, dict) else {}


def write_backup(nodes: typing.Any, timeout: float, path: str | os.PathLike[str], only_settings: bool) -> dict[str, typing.Any]:
    cluster = _BackupTransport(nodes, timeout)
    try:
        with _destination(path) as file:
            query = "?only_settings=true" if only_settings else ""
            while True:
                page = cluster.repeat("GET", "/api/export" + query)
                file.write(page)
                if (last := _last_line(page))["kind"] == "end":
                    return last
                query = f"?after={last['after']}"
    finally:
        cluster.drop()


@contextlib.contextmanager
def _destination(path: str | os.PathLike[str]) -> collections.abc.Iterator[typing.BinaryIO]:
    """Replaces a regular file once the backup is complete. A rename would destroy a link, a pipe or a device."""
    if os.path.exists(path) and not os.path.isfile(path):
        if pathlib.Path(path).is_block_device():
            raise ValueError(f"{path} is a block device: name a file for the backup")
        with open(path, "wb") as file:
            yield file
        return
    target = os.path.realpath(path)
    # Only its owner can read such a file.
    number, temporary = tempfile.mkstemp(".tmp", f".{os.path.basename(target)}.", os.path.dirname(target))
    try:
        with open(number, "wb") as file:
            yield file
            file.flush()
            os.fsync(number)
        os.replace(temporary, target)
    except BaseException:
        os.unlink(temporary)
        raise
    _sync_directory(target)


def _sync_directory(path: str | os.PathLike[str]) -> None:
    """The new name of a file outlasts a loss of power only after this. Windows cannot open a folder."""
    if os.name == "nt":
        return
    try:
        folder = os.open(os.path.dirname(path) or ".", os.O_RDONLY)
        try:
            os.fsync(folder)
        finally:
            os.close(folder)
    except OSError as error:
        log.warning("%s is written, but a loss of power may still take it: %s", path, error)


def _backup_lines(file: typing.BinaryIO) -> collections.abc.Iterator[bytes]:
    """The lines as they were written, without the byte order mark, CRLF and blank lines that an editor may have added."""
    for line in file:
        if content := line.removeprefix(b"\xef\xbb\xbf").rstrip():
            yield content + b"\n"


def _verify_backup(file: typing.BinaryIO) -> None:
    """Half a backup looks like a whole one of a smaller cluster."""
    checksum, last = 0, b""
    for line in _backup_lines(file):
        checksum, last = zlib.crc32(last, checksum), line
    if (end := _last_line(last)).get("kind") != "end":
        raise ValueError(f"{file.name} lacks the last line of a backup: it was cut off, or is none. Nothing was changed")
    if end.get("crc32") != checksum:
        raise ValueError(f"{file.name} has another checksum than its last line says: it is damaged. Nothing was changed")
    file.seek(0)


def _restore_requests(file: typing.BinaryIO) -> collections.abc.Iterator[bytes]:
    part = bytearray()
    for line in _backup_lines(file):
        if part and len(part) + len(line) > _RESTORE_REQUEST_BYTES:
            yield bytes(part)
            part.clear()
        part += line
    yield bytes(part)


def restore_backup(nodes: typing.Any, timeout: float, path: str | os.PathLike[str], **flags: bool) -> dict[str, typing.Any]:
    cluster = _BackupTransport(nodes, timeout)
    query = "&".join(f"{name}=true" for name, is_set in flags.items() if is_set)
    sums: dict[str, typing.Any] = {}
    try:
        with open(path, "rb") as file:
            _verify_backup(file)
            for part in _restore_requests(file):
                for name, value in cluster.repeat("POST", "/api/import" + ("?" + query if query else ""), part, {"tasks": int}).items():
                    sums[name] = sorted({*sums.get(name, []), *value}) if isinstance(value, list) else sums.get(name, 0) + value
    finally:
        cluster.drop()
    return sums
