"""The module that had `AsyncClient` in version 1.2."""

from apus.async_client import AsyncClient

__all__ = ["AsyncClient"]
