"""Corrupts the files of a data directory, without knowing their formats."""

import contextlib
import fcntl
import os
import re
import shutil

BLOCK_BYTES = 512
JOURNAL = "journal-N"
RESULT = "result-N"


def kind_of(directory, path):
    """The file's relative path, with `N` in place of numbers, IDs and node names, such as `journal-N`."""
    return re.sub(r"\bn\d\b|(?<![a-z])(?=[a-f-]*\d)[0-9a-f][0-9a-f-]*(?![a-z])", "N", str(path.relative_to(directory)))


def files_by_kind(directory):
    """Lists the files of a data directory, except those that a repair has set aside."""
    files = {}
    for parent, subdirectories, names in os.walk(directory):
        subdirectories[:] = sorted(name for name in subdirectories if not name.startswith("damaged-"))
        for name in sorted(names):
            path = directory / parent / name
            files.setdefault(kind_of(directory, path), []).append(path)
    return files


def used_bytes(path):
    """Excludes the zeros with which a node preallocates its files, because damage to those would have no effect."""
    return len(path.read_bytes().rstrip(b"\0"))


def overwrite(path, offset, data):
    with open(path, "r+b") as file:
        file.seek(offset)
        file.write(data)


def flip_bit(path, random):
    offset = int(random.random() * used_bytes(path))
    byte = path.read_bytes()[offset : offset + 1] or b"\0"
    overwrite(path, offset, bytes([byte[0] ^ 1 << random.randrange(8)]))
    return f"flip a bit at offset {offset} of"


def zero_block(path, random):
    offset = int(random.random() * used_bytes(path)) // BLOCK_BYTES * BLOCK_BYTES
    overwrite(path, offset, bytes(min(BLOCK_BYTES, path.stat().st_size - offset)))
    return f"zero the block at offset {offset} of"


def truncate(path, random):
    used = used_bytes(path)
    size = int(random.random() * used)
    os.truncate(path, size)
    return f"keep {size} of the {used} bytes of"


def empty(path, _):
    os.truncate(path, 0)
    return "empty"


def delete(path, _):
    path.unlink()
    return "delete"


def append_garbage(path, random):
    with open(path, "ab") as file:
        file.write(random.randbytes(100))
    return "append garbage to"


#: Each function damages a file, and returns the words that precede the file's name in the event list.
FILE_DAMAGE = (flip_bit, zero_block, truncate, empty, delete)


@contextlib.contextmanager
def locked(directory):
    """Keeps out a surviving node, which may be recording a view in the directory of a stopped node."""
    with open(directory / "lock", "ab") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield


def damage_file(cluster, name, kind, damage, random):
    """Damages one of the node's files of this kind, preferably one with content."""
    directory = cluster.directory / name
    with locked(directory):
        paths = files_by_kind(directory)[kind]
        # A segment that was created in advance has only a header.
        path = random.choice([path for path in paths if used_bytes(path) > BLOCK_BYTES] or paths)
        cluster.history.note(f"{damage(path, random)} {path.relative_to(cluster.directory)}")


def flip_bits_in_journal(cluster, name, texts):
    """Damages the journal wherever it contains one of the byte strings. The node may be running."""
    offsets = []
    with cluster.frozen(name):
        for path in files_by_kind(cluster.directory / name)[JOURNAL]:
            content = path.read_bytes()
            for text in texts:
                if (offset := content.rfind(text)) >= 0:
                    overwrite(path, offset, bytes([text[0] ^ 1]))
                    offsets.append(f"{offset} of {path.name}")
    assert offsets, f"the journal of {name} contains none of {texts}"
    cluster.history.note(f"flip a bit under the running {name}, at the offsets {', '.join(offsets)}")


def roll_back_files(cluster, name, kind, copy):
    """Replaces the node's files of this kind with those in an older copy of its directory."""
    directory = cluster.directory / name
    with locked(directory):
        for path in files_by_kind(directory).get(kind, []):
            if (older := copy / path.relative_to(directory)).exists():
                shutil.copyfile(older, path)
            else:
                path.unlink()
    cluster.history.note(f"roll back {name}/{kind} to {copy.name}")


def replace_directory(cluster, name, copy=None):
    """Replaces the contents of the node's directory with an older copy, or with nothing."""
    directory = cluster.directory / name
    with locked(directory):
        for path in directory.iterdir():
            if path.is_dir():
                shutil.rmtree(path)
            elif path.name != "lock":
                path.unlink()
        if copy:
            shutil.copytree(copy, directory, dirs_exist_ok=True)
    cluster.history.note(f"roll back the directory of {name} to {copy.name}" if copy else f"empty the directory of {name}")
