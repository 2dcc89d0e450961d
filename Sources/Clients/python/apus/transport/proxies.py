"""Selects the forward proxy for a node. Proxies are opt-in, because most nodes are internal while HTTP_PROXY is set for the internet."""

from __future__ import annotations

import contextlib
import ipaddress
import os

from apus.transport.http import Address


def with_proxy(node: Address) -> Address:
    """Applies `APUS_PROXY`, which is the URL of a proxy, or "environment" for HTTP_PROXY, HTTPS_PROXY and NO_PROXY."""
    variable = "APUS_PROXY"
    if os.environ.get(variable, "").strip() == "environment":
        variable = _standard_proxy_variable(node)
    if not (url := os.environ.get(variable, "").strip()):
        return node
    with contextlib.suppress(ValueError):
        # A bare word such as "true" is more likely a mistake than a host name.
        if ":" in url and not (proxy := Address.of(url)).is_secure and not proxy.path:
            return node._replace(proxy=proxy)
    # The value is not shown, because it may contain a password.
    raise ValueError(f"{variable} must be the http:// URL of a proxy, such as http://proxy:3128" + ', or "environment"' * (variable == "APUS_PROXY"))


def proxy_hint(node: Address) -> str:
    """A suffix for the message of a connection error."""
    if node.proxy:
        return f" (through the proxy {node.proxy.name})"
    variable = _standard_proxy_variable(node)
    return f" ({variable} is ignored unless APUS_PROXY=environment is set)" if variable else ""


def _standard_proxy_variable(node: Address) -> str:
    """The name of the environment variable that has a proxy for the node, or an empty string."""
    exceptions = os.environ.get("no_proxy") or os.environ.get("NO_PROXY", "")
    if any(_matches_no_proxy(node, entry) for entry in exceptions.lower().replace(",", " ").split()):
        return ""
    name = "https_proxy" if node.is_secure else "http_proxy"
    return next((variable for variable in (name, name.upper()) if os.environ.get(variable)), "")


def _matches_no_proxy(node: Address, entry: str) -> bool:
    with contextlib.suppress(ValueError):
        return ipaddress.ip_address(node.host) in ipaddress.ip_network(entry.strip("[]"), strict=False)
    return entry == "*" or any(f".{name}".endswith(f".{entry.lstrip('*.')}") for name in (node.host, node.name))
