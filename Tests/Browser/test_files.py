"""What the files of the page promise: their size, the contrast of their colours, and no markup from strings."""

import gzip
import pathlib
import re

import pytest

FILES = list((pathlib.Path(__file__).parents[2] / "Sources/Server/Dashboard/page").iterdir())
TEXTS = {file.name: file.read_text() for file in FILES}
TOKENS = re.findall(r"--([\w-]+): ?light-dark\((#\w{6}), ?(#\w{6})\)", TEXTS["style.css"])
THEMES = {"light": {n: light for n, light, _ in TOKENS}, "dark": {n: dark for n, _, dark in TOKENS}}


def luminance(colour):
    parts = [int(colour[i : i + 2], 16) / 255 for i in (1, 3, 5)]
    red, green, blue = (p / 12.92 if p <= 0.04045 else ((p + 0.055) / 1.055) ** 2.4 for p in parts)
    return 0.2126 * red + 0.7152 * green + 0.0722 * blue


def contrast(one, other):
    low, high = sorted((luminance(one), luminance(other)))
    return (high + 0.05) / (low + 0.05)


@pytest.mark.parametrize("theme", THEMES)
def test_text_can_be_read(theme):
    colour = THEMES[theme]
    for ground in ("ground", "card", "raised", "chosen", "notice", "alarm"):
        assert contrast(colour["text"], colour[ground]) >= 6, ground
    for ground in ("ground", "card", "raised"):
        assert contrast(colour["second"], colour[ground]) >= 4.5, ground
        assert contrast(colour["link"], colour[ground]) >= 4.5, ground
    for ground in ("primary", "danger"):
        assert contrast("#FFFFFF", colour[ground]) >= 4.5, ground


@pytest.mark.parametrize("theme", THEMES)
def test_marks_can_be_seen(theme):
    colour = THEMES[theme]
    for mark in ("pending", "processing", "completed", "failed", "other", "control", "link"):
        for ground in ("ground", "card"):
            assert contrast(colour[mark], colour[ground]) >= 3, f"{mark} on {ground}"


def test_the_page_is_small_when_compressed():
    assert sum(len(gzip.compress(file.read_bytes())) for file in FILES) <= 120_000


def test_no_element_is_made_from_a_string():
    for name, text in TEXTS.items():
        assert not re.search(r"innerHTML|outerHTML|insertAdjacentHTML|document\.write|\beval\(|new Function", text), name
