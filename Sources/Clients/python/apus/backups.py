"""Writes and restores backup files, for `Client.backup` and `Client.restore`."""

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

#: The size of one import request, unless a single line is longer.
_RESTORE_REQUEST_BYTES = 1 << 20


class _BackupTransport(Transport):
    """Sends requests to a client's nodes, with bodies in JSON Lines."""

    def __init__(self, nodes: typing.Any, timeout: float) -> None:
        if not isinstance(nodes, NodeList):
            raise NotImplementedError("the in-memory cluster does not support backups")
        self.addresses = nodes.addresses
        self.timeout = timeout
        ProcessLocal.__init__(self)

    def read(self, node: int, status: int, retry_after: str | None, text: bytes, required: dict[str, type] | None) -> typing.Any:
        if required is not None or status != 200:
            return super().read(node, status, retry_after, text, required)
        if _last_line(text).get("kind") not in ("more", "end"):
            self.fail(node)
            raise Unavailable(f"{self.addresses[node].name}: unexpected response to a backup request")
        return text

    def transfer(self, method: str, path: str, body: bytes | None = None, required: dict[str, type] | None = None) -> typing.Any:
        """Retries on other nodes, which is safe for exports and imports. A page takes long, so the timeout does not cut an attempt short."""
        pauses = backoff_delays(time.monotonic() + self.timeout)
        while True:
            try:
                return self.request_once(method, path, body, max(30, self.timeout), required=required)
            except Unavailable:
                if (pause := next(pauses, None)) is None:
                    raise
            self.sleep(pause)


def _last_line(lines: bytes) -> dict[str, typing.Any]:
    """Parses the last line. Returns an empty dict if it is not a JSON object."""
    try:
        line = json.loads(lines[lines.rfind(b"\n", 0, -1) + 1 :])
    except ValueError:
        return {}
    return line if isinstance(line, dict) else {}


def write_backup(nodes: typing.Any, timeout: float, path: str | os.PathLike[str], only_settings: bool) -> dict[str, typing.Any]:
    transport = _BackupTransport(nodes, timeout)
    try:
        with _destination(path) as file:
            query = "?only_settings=true" if only_settings else ""
            while True:
                page = transport.transfer("GET", "/api/export" + query)
                file.write(page)
                if (last := _last_line(page))["kind"] == "end":
                    return last
                query = f"?after={last['after']}"
    finally:
        transport.close()


@contextlib.contextmanager
def _destination(path: str | os.PathLike[str]) -> collections.abc.Iterator[typing.BinaryIO]:
    """Replaces a regular file once the backup is complete. A rename would destroy a link, a pipe or a device."""
    if os.path.exists(path) and not os.path.isfile(path):
        if pathlib.Path(path).is_block_device():
            raise ValueError(f"{path} is a block device; give the path of a regular file for the backup")
        with open(path, "wb") as file:
            yield file
        return
    target = os.path.realpath(path)
    # A backup has secrets, and `mkstemp` makes the file readable only by its owner.
    descriptor, temporary = tempfile.mkstemp(".tmp", f".{os.path.basename(target)}.", os.path.dirname(target))
    try:
        with open(descriptor, "wb") as file:
            yield file
            file.flush()
            os.fsync(descriptor)
        os.replace(temporary, target)
    except BaseException:
        os.unlink(temporary)
        raise
    _sync_directory(target)


def _sync_directory(path: str | os.PathLike[str]) -> None:
    """Makes a rename durable. Windows cannot open a directory."""
    if os.name == "nt":
        return
    try:
        directory = os.open(os.path.dirname(path) or ".", os.O_RDONLY)
        try:
            os.fsync(directory)
        finally:
            os.close(directory)
    except OSError as error:
        log.warning("%s was written, but may be lost in a power failure: %s", path, error)


def _backup_lines(file: typing.BinaryIO) -> collections.abc.Iterator[bytes]:
    """The lines as they were written, without the byte order mark, CRLF and blank lines that an editor may have added."""
    for line in file:
        if content := line.removeprefix(b"\xef\xbb\xbf").rstrip():
            yield content + b"\n"


def _verify_backup(file: typing.BinaryIO) -> None:
    """Without this check, a truncated backup would look like a complete backup of a smaller cluster."""
    checksum, last = 0, b""
    for line in _backup_lines(file):
        checksum, last = zlib.crc32(last, checksum), line
    if (end := _last_line(last)).get("kind") != "end":
        raise ValueError(f"{file.name} is truncated or is not an Apus backup; nothing was restored")
    if end.get("crc32") != checksum:
        raise ValueError(f"{file.name} is damaged (checksum mismatch); nothing was restored")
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
    transport = _BackupTransport(nodes, timeout)
    query = "&".join(f"{name}=true" for name, is_set in flags.items() if is_set)
    totals: dict[str, typing.Any] = {}
    try:
        with open(path, "rb") as file:
            _verify_backup(file)
            for part in _restore_requests(file):
                for name, value in transport.transfer("POST", "/api/import" + ("?" + query if query else ""), part, {"tasks": int}).items():
                    totals[name] = sorted({*totals.get(name, []), *value}) if isinstance(value, list) else totals.get(name, 0) + value
    finally:
        transport.close()
    return totals
