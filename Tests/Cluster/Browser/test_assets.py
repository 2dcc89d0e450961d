"""Static checks of the dashboard's files: compressed size, color contrast, and no HTML built from strings."""

import gzip
import pathlib
import re

import pytest

FILES = list((pathlib.Path(__file__).parents[3] / "Sources/Server/Dashboard/page").iterdir())
TEXTS = {file.name: file.read_text() for file in FILES}
TOKENS = re.findall(r"--([\w-]+): ?light-dark\((#\w{6}), ?(#\w{6})\)", TEXTS["style.css"])
THEMES = {"light": {n: light for n, light, _ in TOKENS}, "dark": {n: dark for n, _, dark in TOKENS}}


def luminance(color):
    parts = [int(color[i : i + 2], 16) / 255 for i in (1, 3, 5)]
    red, green, blue = (p / 12.92 if p <= 0.04045 else ((p + 0.055) / 1.055) ** 2.4 for p in parts)
    return 0.2126 * red + 0.7152 * green + 0.0722 * blue


def contrast(one, other):
    low, high = sorted((luminance(one), luminance(other)))
    return (high + 0.05) / (low + 0.05)


@pytest.mark.parametrize("theme", THEMES)
def test_text_colors_have_sufficient_contrast(theme):
    color = THEMES[theme]
    for background in ("ground", "card", "raised", "chosen", "notice", "alarm"):
        assert contrast(color["text"], color[background]) >= 6, background
    for background in ("ground", "card", "raised"):
        assert contrast(color["second"], color[background]) >= 4.5, background
        assert contrast(color["link"], color[background]) >= 4.5, background
    for background in ("primary", "danger"):
        assert contrast("#FFFFFF", color[background]) >= 4.5, background


@pytest.mark.parametrize("theme", THEMES)
def test_status_colors_have_sufficient_contrast(theme):
    color = THEMES[theme]
    for mark in ("pending", "processing", "completed", "failed", "other", "control", "link"):
        for background in ("ground", "card"):
            assert contrast(color[mark], color[background]) >= 3, f"{mark} on {background}"


def test_the_page_is_small_when_compressed():
    assert sum(len(gzip.compress(file.read_bytes())) for file in FILES) <= 125_000


def test_no_element_is_made_from_a_string():
    for name, text in TEXTS.items():
        assert not re.search(r"innerHTML|outerHTML|insertAdjacentHTML|document\.write|\beval\(|new Function", text), name
