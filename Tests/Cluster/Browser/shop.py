"""Deliberately buggy tasks for real workers: `python -m apus worker shop`.

Once the file named by FIX_MARKER exists, almost no charge fails with a PaymentError.
"""

import contextlib
import logging
import os
import time

import apus


class PaymentError(Exception):
    pass


@apus.task(max_retries=0)
def charge(order: int) -> int:
    if order % 3 == 1:
        return {"net": 1}["total"]
    if order % 3 == 2:
        return order // 0
    if not os.path.exists(os.environ["FIX_MARKER"]) or order < 6:
        raise PaymentError(f"card of order {order} expired")
    return order


@apus.task
def export(seconds: float) -> None:
    time.sleep(seconds)


def refuse_card() -> None:
    raise PaymentError("card <b>expired</b>")


def provision() -> str:
    apus.step("create mailbox", time.sleep, 0.05)
    return "provisioned"


@apus.task
def onboard() -> None:
    apus.step("create account", lambda: {"id": 12345678901234567890})
    apus.step("provision", provision)
    with contextlib.suppress(PaymentError):
        apus.step("charge card", refuse_card)
    apus.sleep("short pause", 1)
    # A JavaScript object would list this name first, and the result resembles the end of the next sleep.
    apus.step("7", lambda: round((time.time() + 14 * 86400) * 1000))
    apus.sleep("trial period", 14 * 86400)


@apus.task
def crawl(pages: int) -> None:
    """Each result is too large for the checkpoint, and so gets its own file."""
    for page in range(pages):
        apus.step(f"page {page}", lambda: "x" * 4000)
    apus.sleep("next crawl", 86400)


@apus.task
def log_and_fail(lines: list[str]) -> None:
    for line in [*lines, f"giving up attempt {apus.current.attempt}"]:
        logging.getLogger("shop.mail").warning("%s", line)
    raise ConnectionError("no mail server")
