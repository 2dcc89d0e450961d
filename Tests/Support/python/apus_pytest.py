"""A pytest plugin that gives each pytest-xdist worker one of the port ranges that `scripts/test` assigned to the step."""

import os


def pytest_configure(config):
    offsets = os.environ.get("TEST_APUS_PORT_OFFSETS", "").split()
    if offsets and hasattr(config, "workerinput"):
        # A worker that replaces a crashed one gets a higher number.
        os.environ["TEST_APUS_PORT_OFFSET"] = offsets[int(config.workerinput["workerid"].removeprefix("gw")) % len(offsets)]
