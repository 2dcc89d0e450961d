"""The Apus server and command-line tool as a Python distribution. The client library is the separate `apus` distribution."""

import os
import pathlib
import signal
import sys
import typing


def executable() -> pathlib.Path:
    """The path of the native `apus` executable in this package."""
    return pathlib.Path(__file__).with_name("bin") / "apus"


def main() -> typing.NoReturn:
    """The `apus` command. It replaces the interpreter, so signals and the exit code are those of the native executable."""
    # Python ignores these signals at startup, and an ignored signal stays ignored across exec.
    for number in (signal.SIGPIPE, signal.SIGXFSZ):
        signal.signal(number, signal.SIG_DFL)
    program = str(executable())
    os.execv(program, [program, *sys.argv[1:]])
