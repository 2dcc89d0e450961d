"""Parses and evaluates cron expressions as a node does, including daylight saving time."""

from __future__ import annotations

import bisect
import collections.abc
import datetime
import functools
import re
import zoneinfo

_DAY = 86_400
#: An expression that does not fire within this period never fires.
_HORIZON = 41 * 366 * _DAY
_BYTES = 256
_NICKNAMES = {
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
    "@monthly": "0 0 1 * *",
    "@weekly": "0 0 * * 0",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@hourly": "0 * * * *",
}
_FIELDS: list[tuple[str, int, int, list[str]]] = [
    ("second", 0, 59, []),
    ("minute", 0, 59, []),
    ("hour", 0, 23, []),
    ("day", 1, 31, []),
    ("month", 1, 12, ["jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec"]),
    ("weekday", 0, 7, ["sun", "mon", "tue", "wed", "thu", "fri", "sat"]),
]
_EPOCH = datetime.date(1970, 1, 1).toordinal()


def _number(text: str) -> int | None:
    return int(text) if re.fullmatch(r"[0-9]{1,4}", text) else None


def _values(whole: str, field: tuple[str, int, int, list[str]]) -> set[int]:
    name, low, high, names = field
    last = 6 if name == "weekday" else high

    def fault(detail: str) -> ValueError:
        return ValueError(f'{name} "{whole}": {detail}')

    def value(text: str) -> int:
        if text.lower() in names:
            return names.index(text.lower()) + low
        number = _number(text)
        if number is None or not low <= number <= high:
            raise fault(f'"{text}" is not a number from {low} to {high}' + (f" or a name such as {names[0]}" if names else ""))
        return number

    found: set[int] = set()
    for item in whole.split(","):
        bounds, *steps = item.split("/")
        if len(steps) > 1:
            raise fault(f'"{item}" has more than one step')
        step = _number(steps[0]) if steps else 1
        if not step:
            raise fault(f'invalid step "{steps[0]}"; expected a positive integer')
        ends = bounds.split("-")
        if bounds in ("*", "?"):
            first, until = low, last
        elif len(ends) == 1:
            first = value(bounds)
            until = max(first, last) if steps else first
        elif len(ends) == 2:
            first, until = value(ends[0]), value(ends[1])
            if first > until:
                raise fault(f"the range {bounds} is reversed; to wrap around, use two ranges separated by a comma")
        else:
            raise fault(f'"{item}" is not a valid range')
        found.update(range(first, until + 1, step))
    # Sunday is both 0 and 7.
    return {number % 7 for number in found} if name == "weekday" else found


class Cron:
    """The firing times of an expression. An invalid one raises `ValueError` with a node's message."""

    def __init__(self, text: str, zone: str = "UTC") -> None:
        if len(text.encode()) > _BYTES:
            raise ValueError(f"a cron expression must be at most {_BYTES} bytes")
        if text.startswith("@") and text.lower() not in _NICKNAMES:
            raise ValueError(f"unknown cron shortcut {text}; expected one of {', '.join(sorted(_NICKNAMES))}")
        words = _NICKNAMES.get(text.lower(), text).split()
        if len(words) not in (5, 6):
            raise ValueError(
                f'a cron expression must have 5 fields (minute, hour, day, month, weekday), or 6 with seconds first; "{text}" has {len(words)}'
            )
        words = ["0", *words][-6:]
        self.seconds, self.minutes, self.hours, self.days, self.months, self.weekdays = map(_values, words, _FIELDS)
        #: The hour or minute starts with `*`, so the expression follows elapsed time and ignores clock changes.
        self.counts_time = words[1][0] in "*?" or words[2][0] in "*?"
        self.is_either_day_enough = words[3][0] not in "*?" and words[5][0] not in "*?"
        self.zone: datetime.tzinfo = datetime.timezone.utc if zone in ("UTC", "Etc/UTC") else zoneinfo.ZoneInfo(zone)
        if self._first(0, _HORIZON) is None:
            raise ValueError(f'"{text}" never matches, because that date does not exist')

    @functools.cached_property
    def _times(self) -> list[int]:
        """The firing times within a matching day, in seconds after midnight."""
        return [
            hour * 3600 + minute * 60 + second for hour in sorted(self.hours) for minute in sorted(self.minutes) for second in sorted(self.seconds)
        ]

    def _fits(self, day: int) -> bool:
        date = datetime.date.fromordinal(_EPOCH + day)
        fits = date.day in self.days, date.isoweekday() % 7 in self.weekdays
        return date.month in self.months and (any(fits) if self.is_either_day_enough else all(fits))

    def _first(self, local: int, limit: int) -> int | None:
        """The first matching time from `local` up to but excluding `limit`, all in local seconds since 1970."""
        for day in range(local // _DAY, (limit - 1) // _DAY + 1):
            place = bisect.bisect_left(self._times, local - day * _DAY) if self._fits(day) else len(self._times)
            if place < len(self._times):
                found = day * _DAY + self._times[place]
                return found if found < limit else None
        return None

    def _offset(self, second: int) -> int:
        offset = datetime.datetime.fromtimestamp(second, self.zone).utcoffset()
        return int(offset.total_seconds()) if offset else 0

    def _change(self, start: int, end: int) -> int | None:
        """The first change of the UTC offset after `start` and no later than `end`."""
        before = self._offset(start)
        day = next((day for day in range(start, end, _DAY) if self._offset(min(day + _DAY, end)) != before), None)
        if day is None:
            return None
        low, high = day, min(day + _DAY, end)
        while high - low > 1:
            middle = (low + high) // 2
            low, high = (middle, high) if self._offset(middle) == before else (low, middle)
        return high

    def after(self, milliseconds: int) -> int | None:
        """The first firing after the given time."""
        start = milliseconds // 1000 + 1
        change = self._change(start - _DAY, start)
        horizon = start + _HORIZON
        while start < horizon:
            offset = self._offset(start)
            local = start + offset
            if change is not None and not self.counts_time:
                before = change + self._offset(change - 1)
                # A time that the clock change skipped fires now, and a repeated time does not fire again.
                if start == change and before < local and self._first(before, local) is not None:
                    return start * 1000
                local = max(local, before) if before > change + offset else local
            found = self._first(local, horizon + offset)
            change = self._change(start, horizon if found is None else found - offset)
            if change is None:
                return None if found is None else (found - offset) * 1000
            start = change
        return None


@functools.lru_cache(maxsize=100)
def cron(text: str, zone: str) -> Cron:
    return Cron(text, zone)


def interval(milliseconds: int, since: int) -> collections.abc.Callable[[int], int]:
    """Returns a function like `Cron.after` for a fixed interval that starts at `since`."""
    return lambda now: since + ((now - since) // milliseconds + 1) * milliseconds
