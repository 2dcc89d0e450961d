"""Deliberately buggy tasks for real workers: `python -m apus worker shop`.

Once the file named by FIX_MARKER exists, almost no charge fails with a PaymentError.
"""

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
