"""The version of the library."""

from __future__ import annotations

__version__ = "1.5.0"
