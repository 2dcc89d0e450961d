import ApusPrimitives
import Foundation
import Testing

private func mustNotRun<Value>() -> Value { exit(1) }

/// Tests that change the settings run in a child process, because the settings are process-wide.
@Suite struct InvariantTests {
    @Test func violationIsReportedAndTrapsWhenEnabled() async throws {
        let result = try await #require(processExitsWith: .failure, observing: [\.standardErrorContent]) {
            InvariantChecks.isEnabled = true
            InvariantChecks.onViolation = { FileHandle.standardError.write(Data("reported: \($0)\n".utf8)) }
            invariant(false, "the counts differ")
        }
        let output = String(decoding: result.standardErrorContent, as: UTF8.self)
        #expect(output.contains("reported: the counts differ (") && output.contains("InvariantTests.swift:"))
        #expect(output.contains("invariant violated: the counts differ"))
    }

    @Test func messageIsNotEvaluatedWhenTheConditionHolds() async {
        await #expect(processExitsWith: .success) {
            InvariantChecks.isEnabled = true
            invariant(true, mustNotRun())
        }
    }

    @Test func nothingIsEvaluatedWhenDisabled() async {
        await #expect(processExitsWith: .success) {
            InvariantChecks.isEnabled = false
            invariant(false, "the counts differ")
            invariant(mustNotRun(), mustNotRun())
        }
    }

    @Test func checksAreEnabledByDefaultOnlyInDebugBuilds() {
        #if DEBUG
        #expect(InvariantChecks.isEnabled)
        #else
        #expect(!InvariantChecks.isEnabled)
        #endif
    }
}
