"""The task that the Python applications run. `symfony_app.php` has the same one."""

import pathlib
import time


def run_task(name):
    """Records its start and its end. A task of the backlog blocks its worker until the test creates the file `released`."""
    append_line("started", name)
    while name.startswith("backlog") and not pathlib.Path("released").exists():
        time.sleep(0.05)
    append_line("completed", name)


def append_line(path, line):
    with open(path, "a") as file:
        file.write(line + "\n")
