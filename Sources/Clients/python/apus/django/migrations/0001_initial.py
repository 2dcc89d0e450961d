"""Creates the outbox table, or adopts one that `apus.create_outbox` or a relay has created."""

from __future__ import annotations

import typing

from django.db import migrations, models
from django.db.models.functions import Now

import apus
from apus.django.models import new_key


def create_table(_apps: typing.Any, schema_editor: typing.Any) -> None:
    connection = schema_editor.connection
    # On an existing table, even CREATE INDEX IF NOT EXISTS would block the application's writes.
    if connection.vendor in ("postgresql", "sqlite") and "apus_outbox" not in connection.introspection.table_names():
        with connection.cursor() as cursor:
            apus.create_outbox(cursor)


class Migration(migrations.Migration):  # type: ignore[misc]
    initial = True
    operations = [
        migrations.SeparateDatabaseAndState(
            # Reversing the migration keeps the table, because it may hold tasks that were not relayed yet.
            database_operations=[migrations.RunPython(create_table, migrations.RunPython.noop, hints={"model_name": "outboxentry"})],
            state_operations=[
                migrations.CreateModel(
                    name="OutboxEntry",
                    fields=[
                        ("id", models.BigAutoField(primary_key=True, serialize=False)),
                        ("key", models.TextField(default=new_key)),
                        ("ordering_key", models.TextField(null=True)),
                        ("task", models.TextField()),
                        ("created_at", models.DateTimeField(db_default=Now())),
                        ("tries", models.IntegerField(verbose_name="failed submissions", db_default=0)),
                        ("rests_until", models.DateTimeField(verbose_name="next retry", null=True)),
                        ("is_refused", models.BooleanField(verbose_name="rejected", db_default=False)),
                        ("problem", models.TextField(verbose_name="last error", null=True)),
                    ],
                    options={
                        "db_table": "apus_outbox",
                        "verbose_name_plural": "outbox entries",
                        "required_db_features": ["supports_partial_indexes"],
                    },
                ),
            ],
        ),
    ]
