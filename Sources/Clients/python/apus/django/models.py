"""The model of the outbox table."""

from __future__ import annotations

import uuid

from django.db import models
from django.db.models.functions import Now


def new_key() -> str:
    return str(uuid.uuid4())


class OutboxEntry(models.Model):  # type: ignore[misc]
    """A task that waits for the relay.

    The migration creates the table with `apus.create_outbox`. The database defaults are for tests that run without migrations.
    """

    id = models.BigAutoField(primary_key=True)
    key = models.TextField(default=new_key)
    ordering_key = models.TextField(null=True)
    task = models.TextField()
    created_at = models.DateTimeField(db_default=Now())
    tries = models.IntegerField("failed submissions", db_default=0)
    rests_until = models.DateTimeField("next retry", null=True)
    is_refused = models.BooleanField("rejected", db_default=False)
    problem = models.TextField("last error", null=True)

    class Meta:
        db_table = "apus_outbox"
        verbose_name_plural = "outbox entries"
        # Excludes MySQL and Oracle, which have no outbox but can use the rest of the app.
        required_db_features = ["supports_partial_indexes"]
