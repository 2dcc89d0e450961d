from decimal import Decimal

from django.db import connection, transaction
from django.http import HttpRequest, JsonResponse
from django.shortcuts import get_object_or_404
from django.urls import path
from django.views.decorators.http import require_POST

from shop.models import Order
from shop.tasks import charge

UNIT_PRICE = Decimal("9.90")
STOCK = 10


@require_POST
def place_order(request: HttpRequest) -> JsonResponse:
    quantity = request.POST.get("quantity", "")
    if not quantity.isdecimal() or not 1 <= int(quantity) <= 1000:
        return JsonResponse({"error": "quantity must be 1 to 1000"}, status=400)
    with transaction.atomic():
        order = Order.objects.create(quantity=int(quantity))
        charge.submit_in(connection, order.id, UNIT_PRICE)
        if order.quantity > STOCK:
            # The rollback discards the task together with the order.
            transaction.set_rollback(True)
            return JsonResponse({"error": "out of stock"}, status=409)
    return JsonResponse({"id": order.id}, status=201)


def show_order(request: HttpRequest, order_id: int) -> JsonResponse:
    order = get_object_or_404(Order, id=order_id)
    return JsonResponse({"status": order.status, "total": order.total})


urlpatterns = [path("orders", place_order), path("orders/<int:order_id>", show_order)]
