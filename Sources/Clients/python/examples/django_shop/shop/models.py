from django.db import models


class Order(models.Model):
    id = models.BigAutoField(primary_key=True)
    quantity = models.IntegerField()
    status = models.TextField(default="placed")
    total = models.DecimalField(max_digits=10, decimal_places=2, null=True)
