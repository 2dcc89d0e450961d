import ApusMutator
import ApusPrimitives
import Testing

@testable import ApusTaskLedger

/// Tests that the state reconstructed for a past time equals the record's actual state at that time.
@Suite struct HistoricalTaskStateTests {
    private static let id = Sample.task(1)
    private static func timestamp(_ milliseconds: Int64) -> Timestamp { Timestamp(milliseconds: milliseconds) }
    /// Converts an instant to a timestamp. In these tests, the monotonic clock and the wall clock both start at zero.
    private static func wallClock(_ instant: Instant) -> Timestamp { timestamp((instant - .zero).milliseconds) }

    /// Returns the state that `state(at:)` must report for the record's current contents.
    private static func currentState(of record: TaskRecord) -> HistoricalTaskState {
        var state = HistoricalTaskState(status: record.status, priority: record.spec.priority)
        state.run = record.run
        state.attempt = record.startedAttempts
        state.interruptions = record.interruptions
        state.retriesUsed = record.retriesUsed
        state.startedAt = record.startedAt
        state.worker = record.worker
        state.finishedAt = record.finishedAt
        state.due = record.due.map(wallClock)
        state.failure = record.failure
        state.isCancelRequested = record.isCancelRequested
        return state
    }

    /// Returns a record after random events, and its state after each event. Each event has a distinct timestamp.
    private static func randomLifecycle(seed: UInt64, steps: Int) -> (
        record: TaskRecord, past: [(at: Timestamp, HistoricalTaskState)]
    ) {
        var random = SeededGenerator(seed: seed)
        var spec = TaskSpec(type: "t")
        if Bool.random(using: &random) { spec.delay = 25 }
        var record = TaskRecord(
            Acceptance(
                id: id, spec: spec, enqueuedAt: .zero, due: spec.delay > 0 ? Sample.instant(25) : nil, expires: nil))
        var past = [(at: timestamp(0), currentState(of: record))]
        for step in 1...steps {
            let now = Int64(step) * 10
            if let due = record.due, due <= Sample.instant(now) {
                record.markPendingIfScheduled()
                // If two states share a timestamp, the lookup returns the later state.
                if due < Sample.instant(now) { past.append((at: wallClock(due), currentState(of: record))) }
            }
            record.apply(randomEvent(for: record, at: now, &random))
            past.append((at: timestamp(now), currentState(of: record)))
        }
        return (record, past)
    }

    private static func randomEvent(for record: TaskRecord, at now: Int64, _ random: inout SeededGenerator)
        -> LedgerEvent
    {
        let choice = Int.random(in: 0..<6, using: &random)
        let due = choice < 3 ? nil : Sample.instant(now + Int64.random(in: 1...35, using: &random))
        switch record.status {
        case .scheduled, .pending, .blocked:
            if choice == 5 { return .changed(id, Priority(Int(now) % 10 + 1) ?? .low, due: due, at: timestamp(now)) }
            if choice == 4 {
                return Bool.random(using: &random)
                    ? .cancelled(id, at: timestamp(now)) : .expired(id, at: timestamp(now))
            }
            guard record.status == .pending else { return .duplicateDiscarded(id) }
            let token = Sample.token(record.attempts + 1, run: record.run)
            let holder = Sample.node("n\(choice)")
            return .leased(id, Lease(token: token, holder: holder, at: timestamp(now), isStarted: choice > 1))
        case .processing:
            guard let lease = record.lease else { return .duplicateDiscarded(id) }
            let name = lease.holder.name
            switch choice {
            case 0 where !lease.isStarted: return .started(id, lease.token, at: timestamp(now))
            case 0: return .cancelRequested(id, at: timestamp(now))
            case 1: return .completed(id, lease.token, result: [1], by: name, at: timestamp(now))
            case 2: return .failed(id, lease.token, Sample.finalFailure, by: name, at: timestamp(now))
            case 3: return .interrupted(id, lease.token, isBlamed: lease.isStarted, at: timestamp(now))
            default:
                return .rescheduled(
                    id, lease.token, Sample.failure, due: due ?? Sample.instant(now + 5), at: timestamp(now))
            }
        case .completed, .failed, .cancelled, .expired:
            return .retried(id, run: record.run + 1, enqueuedAt: Sample.instant(now), at: timestamp(now))
        }
    }

    @Test(arguments: 1...300 as ClosedRange<UInt64>)
    func reconstructedStateMatchesTheStateAtThatTime(seed: UInt64) throws {
        let (record, past) = Self.randomLifecycle(seed: seed, steps: 24)
        #expect(record.history.truncatedCount == 0)
        for (time, expected) in past {
            let lookup = record.historicalState(at: time, toWallClock: Self.wallClock)
            #expect(lookup == .found(expected), "seed \(seed) at \(time.milliseconds)")
        }
    }

    @Test(arguments: TestScale.sample(1...100 as ClosedRange<UInt64>, every: 10))
    func truncatedHistoryReturnsOnlyTheRetainedStates(seed: UInt64) throws {
        let (record, past) = Self.randomLifecycle(seed: seed, steps: 250)
        #expect(record.history.truncatedCount > 0)
        var foundCount = 0
        for (time, expected) in past {
            switch record.historicalState(at: time, toWallClock: Self.wallClock) {
            case .found(let state):
                foundCount += 1
                #expect(state.status == expected.status && state.run == expected.run)
                if expected.run == record.run {
                    #expect(state.attempt == expected.attempt && state.retriesUsed == expected.retriesUsed)
                }
                #expect(state.priority == expected.priority)
            case .notRetained(let since): #expect(since > time)
            case .notAccepted: Issue.record("the first event must be the acceptance")
            }
        }
        #expect(foundCount > 30 && foundCount < past.count)
    }

    /// After a failover, the new owner's clock may be behind the previous owner's clock.
    @Test(arguments: 1...300 as ClosedRange<UInt64>)
    func latestStateIsTheCurrentStateDespiteClockSkew(seed: UInt64) throws {
        var random = SeededGenerator(seed: seed)
        var record = TaskRecord(
            Acceptance(id: Self.id, spec: TaskSpec(type: "t"), enqueuedAt: .zero, due: nil, expires: nil))
        var latest: Int64 = 0
        for step in 1...20 {
            if record.due != nil { record.markPendingIfScheduled() }
            // Each step has its own clock offset, as if the owner changed every time.
            let now = Int64(step) * 10 + Int64.random(in: -80...80, using: &random)
            latest = max(latest, now)
            record.apply(Self.randomEvent(for: record, at: now, &random))
        }
        var present = Self.currentState(of: record)
        let time = Self.timestamp(latest + 1000)
        if present.status == .scheduled {
            present.status = .pending
            present.due = nil
        }
        #expect(record.historicalState(at: time, toWallClock: Self.wallClock) == .found(present), "seed \(seed)")
    }

    @Test func lookupBeforeAcceptanceReturnsNotAccepted() {
        let record = TaskRecord(Sample.acceptance(1))
        #expect(record.historicalState(at: Self.timestamp(-1), toWallClock: Self.wallClock) == .notAccepted)
    }
}
