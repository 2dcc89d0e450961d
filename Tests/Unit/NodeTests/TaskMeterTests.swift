import ApusPrimitives
import ApusTaskLedger
import Testing

@testable import ApusNodeCore

@Suite struct TaskMeterTests {
    private static let now = Instant(nanoseconds: 100_000_000_000)
    private static let id = TaskID(high: 1, low: 1 << 63)
    private static let token = FencingToken(run: 1, term: Term(1), attempt: 1)

    private static func acceptance(_ queue: String, _ id: TaskID = id) -> Acceptance {
        Acceptance(
            id: id, spec: TaskSpec(type: "t", queue: queue), enqueuedAt: now - .seconds(2), due: nil, expires: nil)
    }

    private static func records(_ events: [LedgerEvent]) -> [JournalRecord] {
        let entries = events.enumerated().map { index, event in
            LedgerEntry(position: LogPosition(term: Term(1), sequence: UInt64(index + 1)), event: event)
        }
        return [.entries(LedgerID(1), .held, entries, committed: 0)]
    }

    /// Returns the queue's metrics after `events`, where `record` is the resulting state of the task.
    private func queueMetrics(_ events: [LedgerEvent], _ record: TaskRecord) throws -> TaskMeter.Queue {
        var meter = TaskMeter(maxMeteredQueues: 50, at: Self.now)
        meter.countTaskEvents(in: Self.records(events), at: Self.now, timestamp: time(2000)) {
            $0 == record.id ? record : nil
        }
        return try #require(meter.queues.first { $0.name == record.spec.queue })
    }

    private func time(_ milliseconds: Int64) -> Timestamp { Timestamp(milliseconds: milliseconds) }

    @Test func queuesOverTheLimitShareTheOtherSeries() {
        var meter = TaskMeter(maxMeteredQueues: 50, at: Self.now)
        for round in 0..<2 {
            let events = (0..<1000).map { number in
                LedgerEvent.accepted(
                    Self.acceptance("queue-\(number)", TaskID(high: UInt64(round), low: UInt64(number))))
            }
            meter.countTaskEvents(in: Self.records(events), at: Self.now, timestamp: time(0)) { _ in nil }
        }
        #expect(meter.queues.map(\.name) == ["other", "default"] + (0..<49).map { "queue-\($0)" })
        #expect(meter.queues[0].accepted == 2 * 951)
        #expect(meter.queues.dropFirst(2).allSatisfy { $0.accepted == 2 })
    }

    @Test func queueIdleForADayYieldsItsSeries() {
        var meter = TaskMeter(maxMeteredQueues: 3, at: Self.now)
        func accept(_ queue: String, _ hours: Int64) {
            meter.countTaskEvents(
                in: Self.records([.accepted(Self.acceptance(queue))]), at: Self.now + .seconds(3600 * hours),
                timestamp: time(0)
            ) { _ in
                nil
            }
        }
        for queue in ["a", "b"] { accept(queue, 0) }
        accept("a", 20)
        accept("late", 23)
        #expect(meter.queues.map(\.name) == ["other", "default", "a", "b"])
        accept("late", 25)
        accept("later", 25)
        #expect(meter.queues.map(\.name) == ["other", "late", "a", "later"])
        #expect(meter.queues.map(\.accepted) == [1, 1, 2, 1])
        // A queue that only has settings does not displace a queue that has had tasks.
        meter.advance(to: Self.now + .seconds(3600 * 100))
        #expect(meter.counterIndex(ofQueue: "b", hasTasks: false) == 0)
        #expect(meter.counterIndex(ofQueue: "b") == 2)
    }

    /// The monotonic clock counts from the start of the machine, not of the process.
    @Test func defaultQueueKeepsItsSeriesOnAMachineThatHasLongBeenUp() {
        let start = Self.now + .seconds(30 * 86_400)
        var meter = TaskMeter(maxMeteredQueues: 1, at: start)
        meter.countTaskEvents(in: Self.records([.accepted(Self.acceptance("mail"))]), at: start, timestamp: time(0)) {
            _ in nil
        }
        #expect(meter.queues.map(\.name) == ["other", "default"])
    }

    @Test func queueNamedOtherUsesTheOverflowSeries() {
        var meter = TaskMeter(maxMeteredQueues: 0, at: Self.now)
        meter.countTaskEvents(in: Self.records([.accepted(Self.acceptance("other"))]), at: Self.now, timestamp: time(0))
        { _ in nil }
        #expect(meter.queues.map(\.name) == ["other"])
        #expect(meter.queues[0].accepted == 1)
    }

    @Test func completedAttemptIsMeasured() throws {
        var record = TaskRecord(Self.acceptance("mail"))
        record.attempts = 1
        record.startedAt = time(1000)
        let lease = Lease(
            token: Self.token, holder: NodeID(name: try #require(NodeName("n")), generation: Generation(1)),
            at: time(1000), isStarted: true)
        let end = LedgerEvent.completed(
            record.id, Self.token, result: .inline([]), by: lease.holder.name, at: time(1700))
        let queue = try queueMetrics([.accepted(Self.acceptance("mail")), .leased(record.id, lease), end], record)
        #expect(queue.accepted == 1 && queue.started == 1 && queue.ended[Int(TaskStatus.completed.rawValue)] == 1)
        #expect(queue.attempts == [1, 0, 0, 0])
        #expect(queue.waits.sum == 2 && queue.runs.sum == 0.7)
        #expect(queue.waits.counts[5] == 1 && queue.runs.counts[4] == 1)
    }

    /// The owner learns of a start on a worker or another node only later.
    @Test func waitEndsWhenTheAttemptStarted() throws {
        let record = TaskRecord(Self.acceptance("mail"))
        let start = LedgerEvent.started(record.id, Self.token, at: time(500), workerLeaseMilliseconds: nil)
        #expect(try queueMetrics([.accepted(Self.acceptance("mail")), start], record).waits.sum == 0.5)
    }

    @Test func recentActivityIsLimitedAndIdleQueuesAreEvicted() {
        var recent = RecentQueueActivity()
        for number in 0...Limits.meteredQueues { recent.update(queue: "q\(number)", at: Self.now) { $0.arrivals += 1 } }
        #expect(recent.windows.count == Limits.meteredQueues)
        let later = Self.now + Limits.statsWindow * 2
        recent.update(queue: "late", at: later) { $0.arrivals += 1 }
        #expect(recent.statistics(ofQueue: "late", at: later)?.arrivals == 1 && recent.windows.count == 1)
    }

    /// The record already shows the next attempt, because the task was leased again in the same turn.
    @Test func interruptionCountsOnlyIfTheAttemptHadStarted() throws {
        var record = TaskRecord(Self.acceptance("mail"))
        record.attempts = 2
        record.startedAt = time(2000)
        let event = LedgerEvent.interrupted(record.id, Self.token, isBlamed: true, at: time(1900))
        for begin in [nil, time(1000)] {
            record.history = TaskHistory(entries: [
                TaskHistory.Entry(
                    kind: .interrupted(isBlamed: true), at: time(1900), run: 1, token: Self.token, startedAt: begin)
            ])
            #expect(
                try queueMetrics([.accepted(Self.acceptance("mail")), event], record).attempts
                    == [0, 0, 0, begin == nil ? 0 : 1])
        }
    }

    @Test func failuresTimeoutsAndInterruptionsAreCountedSeparately() throws {
        var record = TaskRecord(Self.acceptance("mail"))
        record.attempts = 1
        record.startedAt = time(1000)
        let name = try #require(NodeName("n"))
        func attempts(_ type: String, by executor: NodeName?) throws -> [UInt64] {
            let failure = TaskFailure(type: type, message: "", isRetryable: true)
            let queue = try queueMetrics(
                [.failed(record.id, Self.token, failure, by: executor, at: time(1001))], record)
            #expect(queue.ended[Int(TaskStatus.failed.rawValue)] == 1)
            return queue.attempts
        }
        #expect(try attempts("x", by: name) == [0, 1, 0, 0])
        #expect(try attempts("timeout", by: name) == [0, 0, 1, 0])
        #expect(try attempts("interrupted", by: nil) == [0, 0, 0, 1])
    }

    @Test func taskCancelledByItsParentsIsCountedOnce() throws {
        var record = TaskRecord(
            id: Self.id, spec: Self.acceptance("mail").spec, status: .cancelled, enqueuedAt: Self.now)
        record.failure = TaskFailure(type: "dependency_failed", message: "", isRetryable: false)
        let events = (1...2).map { number in
            LedgerEvent.dependencyEnded(
                record.id, TaskID(high: 0, low: UInt64(number)), ParentOutcome(end: .failed), at: time(1))
        }
        #expect(try queueMetrics(events, record).ended[Int(TaskStatus.cancelled.rawValue)] == 1)
    }
}
