"""Reads the manual, so that tests can run its examples."""

import pathlib
import re

DIRECTORY = pathlib.Path(__file__).resolve().parents[3] / "Sources/Apus/Documentation.docc"


def page(name):
    (path,) = DIRECTORY.glob(f"*/{name}.md")
    return path.read_text()


def blocks(name, language):
    found = re.findall(rf"^```{language}\n(.*?)^```$", page(name), re.MULTILINE | re.DOTALL)
    assert found, f"{name} has no {language} block"
    return found
