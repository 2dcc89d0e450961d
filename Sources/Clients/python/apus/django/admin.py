"""A read-only admin page for the outbox, with an action that retries rejected rows."""

from __future__ import annotations

import json
import typing

from django.contrib import admin

from apus.django.conf import outbox_alias
from apus.django.models import OutboxEntry


class OutboxEntryAdmin(admin.ModelAdmin):  # type: ignore[misc]
    list_display = ("id", "task_type", "created_at", "is_refused", "tries", "rests_until", "problem")
    list_filter = ("is_refused",)
    ordering = ("id",)
    actions = ("retry",)

    def get_queryset(self, request: typing.Any) -> typing.Any:
        return super().get_queryset(request).using(outbox_alias())

    def task_type(self, entry: OutboxEntry) -> str | None:
        try:
            return str(json.loads(entry.task)["task_type"])
        except (ValueError, LookupError, TypeError):
            # Other programs may write rows too, and a malformed row is what an operator comes here to find.
            return None

    @admin.action(description="Retry selected entries", permissions=["retry"])  # type: ignore[untyped-decorator]
    def retry(self, request: typing.Any, queryset: typing.Any) -> None:
        count = queryset.update(is_refused=False, rests_until=None, tries=0)
        self.message_user(request, f"Entries queued for the relay: {count}.")

    def has_retry_permission(self, request: typing.Any) -> bool:
        return bool(super().has_change_permission(request))

    def has_add_permission(self, request: typing.Any) -> bool:
        return False

    def has_change_permission(self, request: typing.Any, obj: typing.Any = None) -> bool:
        return False

    def has_delete_permission(self, request: typing.Any, obj: typing.Any = None) -> bool:
        return False


admin.site.register(OutboxEntry, OutboxEntryAdmin)
