"""The reasons for which a test may be skipped. In CI and with `--thorough`, any other skip fails the run."""

import re

ALWAYS_EXPECTED = (
    # Another step or another process runs the test.
    r"run by `clientTrustsSystemCertificateAuthority`",
    r"requires a build with Tests/Simulation/Simulator/planted-bugs\.patch",
    r"needs Python 3\.\d+",
    # Not a test.
    r"a benchmark: set APUS_BENCH",
)
EXPECTED_UNLESS_THOROUGH = (
    r"runs only with --thorough",
    r"needs valkey-server, which --thorough installs",
    r"needs the git history, which a shallow clone or a source archive lacks",
)


def is_expected(reason: str, is_thorough: bool) -> bool:
    patterns = ALWAYS_EXPECTED + (() if is_thorough else EXPECTED_UNLESS_THOROUGH)
    return any(re.fullmatch(pattern, reason) for pattern in patterns)
