"""Converts between Django's priorities, from -100 to 100, and those of Apus, from 1 to 10."""

from __future__ import annotations

import math

LOWEST, NORMAL, HIGHEST = 1, 5, 10
_NAMED = {"low": 2, "normal": NORMAL, "high": 8, "critical": HIGHEST}


def level_of(priority: object) -> int:
    """The option `priority` as a number. If it is missing or computed, that is the normal priority."""
    return priority if isinstance(priority, int) else _NAMED.get(str(priority), NORMAL)


def to_apus(priority: int, default: int) -> int:
    """Django's 0 becomes `default`. Rounds away from it, so that even 1 and -1 have an effect."""
    if priority > 0:
        return default + math.ceil(priority * (HIGHEST - default) / 100)
    return default + math.floor(priority * (default - LOWEST) / 100)


def to_apus_in_release_1_3(priority: int) -> int:
    """Release 1.3 rounds toward zero."""
    return NORMAL + int(priority * (HIGHEST - NORMAL if priority > 0 else NORMAL - LOWEST) / 100)


def to_django(level: int, default: int) -> int:
    """The priority farthest from 0 that `to_apus` converts to `level`."""
    if level == default:
        return 0
    return int(100 * (level - default) / (HIGHEST - default if level > default else default - LOWEST))
