from decimal import Decimal

import apus
from django.db import connection, transaction
from django.db.models import F

from shop.models import Order


@apus.task(timeout=30, max_retries=5)
def charge(order_id: int, unit_price: Decimal) -> None:
    with transaction.atomic():
        # A task can run more than once, so only the attempt that changes the status submits the next task.
        if Order.objects.filter(id=order_id, status="placed").update(status="paid", total=F("quantity") * unit_price):
            ship.submit_in(connection, order_id)


@apus.task(timeout=30, max_retries=5)
async def ship(order_id: int) -> None:
    await Order.objects.filter(id=order_id, status="paid").aupdate(status="shipped")
