"""A shop's code, with its mistakes, for real workers: `python -m apus worker shop`. Once the file in MENDED exists, nearly all cards are good."""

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
    if not os.path.exists(os.environ["MENDED"]) or order < 6:
        raise PaymentError(f"card of order {order} expired")
    return order


@apus.task
def export(seconds: float) -> None:
    time.sleep(seconds)
