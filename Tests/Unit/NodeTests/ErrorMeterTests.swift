import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusWire
import Testing

@testable import ApusNodeCore

/// Tests the limits on recorded errors and tracked retries.
@Suite struct ErrorMeterTests {
    private static func record(_ number: Int, type: String = "t", queue: String = "default") -> TaskRecord {
        TaskRecord(
            Acceptance(
                id: TaskID(high: 1, low: UInt64(number)), spec: TaskSpec(type: type, queue: queue), enqueuedAt: .zero,
                due: nil, expires: nil))
    }

    private static func recordFailure(_ record: TaskRecord, minute: Int, in meter: inout ErrorMeter) {
        let failure = TaskFailure(type: "E", message: "no account \(minute)", isRetryable: true)
        let token = FencingToken(run: 1, term: .first, attempt: 1)
        let event = LedgerEvent.rescheduled(
            record.id, token, failure, due: .zero, at: Timestamp(milliseconds: Int64(minute) * 60_000))
        let entry = LedgerEntry(position: .start, event: event)
        meter.recordFailures(in: [.entries(LedgerID(1), .held, [entry], committed: 0)]) { _ in record }
    }

    @Test func keepsOneHourOfCountsAndTheFirstOccurrence() throws {
        var meter = ErrorMeter()
        for minute in 1...61 { Self.recordFailure(Self.record(minute), minute: minute, in: &meter) }
        Self.recordFailure(Self.record(0, queue: "other"), minute: 61, in: &meter)
        let groups = meter.recentErrorGroups(at: Timestamp(milliseconds: 61 * 60_000), queue: "default", taskType: nil)
        let group = try #require(groups.first)
        #expect(groups.count == 1 && group.attempts == 61 && group.first.milliseconds == 60_000)
        #expect(group.minutes.keys.sorted() == Array(2...61) && group.cause == "no account 61")
        #expect(meter.recentErrorGroups(at: Timestamp(milliseconds: 121 * 60_000), queue: nil, taskType: nil).isEmpty)
    }

    @Test(arguments: [Limits.errorGroups, Limits.errorGroups + 1]) func errorGroupsAreBoundedAndRoundTrip(count: Int)
        throws
    {
        var meter = ErrorMeter()
        var groups = ErrorGroups()
        for number in 1...count {
            let record = Self.record(number, type: "t\(number)")
            Self.recordFailure(record, minute: number == count ? 2 : 1, in: &meter)
            let long = String(repeating: "ü", count: 500)
            let failure = TaskFailure(
                type: "E", message: "\(long)\n  at \(long):1 in \(long), \(long)", isRetryable: true)
            var group = ErrorGroup(failure, of: record, at: Timestamp(milliseconds: 1))
            group.failed = 1
            groups.add(group)
        }
        let kept = meter.recentErrorGroups(at: Timestamp(milliseconds: 0), queue: nil, taskType: nil)
        #expect(kept.count <= Limits.errorGroups && kept.contains { $0.taskType == "t\(count)" })
        #expect(groups.groups.count == Limits.errorGroups && groups.ungrouped == UInt64(count - Limits.errorGroups))
        let codec = Codec<ErrorsReply>.errorsReply
        let reply = ErrorsReply(groups: groups)
        #expect(try codec.decode(codec.encode(.errors, reply, at: .zero), at: .zero) == reply)
    }

    @Test func onlyRecentRetriesAreTracked() {
        var tracker = RetryTracker()
        for number in 0...Limits.trackedRetries {
            tracker.trackTasks([Self.record(number).id], inBulkRetry: UInt64(number))
        }
        #expect(tracker.taskCounts(inBulkRetry: 0) { _ in true }.total == 0)
        #expect(tracker.taskCounts(inBulkRetry: 1) { _ in true }.total == 1)
        #expect(tracker.taskCounts(inBulkRetry: 1) { _ in false }.total == 0)
    }

    @Test(arguments: ["", "-", "1", "1-", "01-2", "A-2", "a-+2", "a--2", "a-4294967296"])
    func malformedRetryIDsAreRejected(text: String) {
        #expect(RetryID(text) == nil)
        #expect(RetryID(RetryID(number: .max, count: .max).description) == RetryID(number: .max, count: .max))
    }
}
