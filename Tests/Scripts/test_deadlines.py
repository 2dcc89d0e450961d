"""A test's deadline allows for disk stalls, and still ends the wait for a program that hangs."""

import pytest
from deadlines import Deadline, until


def write_pressure(path, seconds):
    averages = "avg10=0.00 avg60=0.00 avg300=0.00"
    path.write_text(f"some {averages} total={seconds * 1_000_000}\nfull {averages} total=7\n")


def assert_ends_after(seconds, pressure, meanwhile=lambda: None):
    deadline = Deadline(30, iter([1000, 1000 + seconds - 0.1, 1000 + seconds]).__next__, pressure)
    meanwhile()
    deadline.check("too early")
    with pytest.raises(AssertionError, match="not within 30 s.*: the worker starts"):
        deadline.check("the worker starts")


@pytest.mark.parametrize(("stall", "end"), [(0, 30), (25, 55), (90, 120), (91, 120)])
def test_stalls_during_the_wait_extend_the_deadline_up_to_a_limit(tmp_path, stall, end):
    pressure = tmp_path / "io"
    write_pressure(pressure, 500)
    assert_ends_after(end, pressure, lambda: write_pressure(pressure, 500 + stall))


def test_the_deadline_is_fixed_without_pressure_information(tmp_path):
    assert_ends_after(30, tmp_path / "missing")


def test_a_condition_that_never_holds_fails_with_the_last_state():
    with pytest.raises(AssertionError, match="disk stalls: still waiting"):
        until(lambda: False, lambda: "still waiting", 0.05)
