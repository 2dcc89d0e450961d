"""With `Tests/Support/SanitizerAnnotations`, the thread sanitizer must accept correct programs and still report races."""

import pathlib
import subprocess

import pytest

pytestmark = pytest.mark.thorough

ANNOTATIONS = pathlib.Path(__file__).resolve().parents[1] / "Support/SanitizerAnnotations"
PROGRAM = """
import Dispatch
import Glibc
import Synchronization

final class Counter { var value = 0 }
final class Lock { let mutex = Mutex(()) }

func incrementOnFourThreads(lockCount: Int) {
    let (counter, group, locks) = (Counter(), DispatchGroup(), (0..<lockCount).map { _ in Lock() })
    for thread in 0..<4 {
        DispatchQueue(label: "\\(thread)").async(group: group) {
            for _ in 0..<300 {
                locks[thread % lockCount].mutex.withLock { _ in
                    counter.value += 1
                    usleep(100)
                }
            }
        }
    }
    group.wait()
}

func resumeBeforeSuspension(writesAfterResume: Bool) async {
    for _ in 0..<20 {
        let counter = Counter()
        await withCheckedContinuation { continuation in
            DispatchQueue(label: "resume").async {
                counter.value += 1
                continuation.resume()
                if writesAfterResume { counter.value += 1 }
            }
            usleep(10_000)
        }
        counter.value += 1
    }
}

let hasRace = CommandLine.arguments[2] == "True"
if CommandLine.arguments[1] == "mutex" {
    incrementOnFourThreads(lockCount: hasRace ? 2 : 1)
} else {
    await resumeBeforeSuspension(writesAfterResume: hasRace)
}
"""


@pytest.fixture(scope="module")
def program(tmp_path_factory):
    directory = tmp_path_factory.mktemp("annotations")
    (directory / "main.swift").write_text(PROGRAM)
    subprocess.run(["clang", "-c", "-fPIC", "-fsanitize=thread", *ANNOTATIONS.glob("*.c")], cwd=directory, check=True)
    subprocess.run(["swiftc", "-sanitize=thread", "-suppress-warnings", "main.swift", *directory.glob("*.o")], cwd=directory, check=True)
    return directory / "main"


@pytest.mark.parametrize("has_race", [False, True])
@pytest.mark.parametrize("primitive", ["mutex", "continuation"])
def test_only_real_races_are_reported(program, primitive, has_race):
    result = subprocess.run([program, primitive, str(has_race)], capture_output=True, text=True, check=False, timeout=120)
    assert (result.returncode != 0, "WARNING: ThreadSanitizer" in result.stderr) == (has_race, has_race), result.stderr
