import ApusEventLoop
import ApusPrimitives
import Testing

@testable import ApusJournal

let owner = StoreHolder(name: name("node-1"), store: StoreID(0x0123_4567_89AB_CDEF))

func name(_ text: String) -> NodeName {
    guard let name = NodeName(text) else { preconditionFailure("invalid name: \(text)") }
    return name
}

/// An error that describes an invariant that the journal has violated.
struct InvariantViolation: Error, CustomStringConvertible {
    let description: String
}

/// A record that tests write: either a numbered record, or one part of a snapshot's state. The state is the count of
/// numbered records that the snapshot replaces.
enum TestRecord: Equatable {
    case numbered(Int)
    case state(through: Int, part: Int, of: Int)

    /// The numbered records, of 11 to 160 bytes each. Precomputed, because the tests compare them millions of times.
    private static let table: [[UInt8]] = (0..<2048).map { number in
        let head: [UInt8] = [0, UInt8(number >> 8), UInt8(number & 0xFF)]
        let length = 8 + (number &* 7919) % 150
        return head + (0..<length).map { UInt8(truncatingIfNeeded: number &* 31 &+ $0 &* 7) }
    }

    var bytes: [UInt8] {
        switch self {
        case .numbered(let number): return Self.table[number]
        case .state(let through, let part, let count):
            return [1, UInt8(through >> 8), UInt8(through & 0xFF), UInt8(part), UInt8(count)]
                + [UInt8](repeating: 0xA5, count: 40)
        }
    }

    init(_ bytes: [UInt8]) throws {
        guard bytes.count >= 5 else { throw InvariantViolation(description: "a record of \(bytes.count) bytes") }
        let number = Int(bytes[1]) << 8 | Int(bytes[2])
        guard number < Self.table.count else { throw InvariantViolation(description: "record \(number)") }
        self = bytes[0] == 0 ? .numbered(number) : .state(through: number, part: Int(bytes[3]), of: Int(bytes[4]))
        guard self.bytes == bytes else {
            throw InvariantViolation(description: "a record that was never written: \(bytes)")
        }
    }
}

/// The validated result of recovering a journal.
struct RecoveryResult {
    let journal: RecoveredJournal
    /// The number of numbered records that were recovered or covered by a snapshot, from the first one and without
    /// gaps.
    let recordCount: Int
    let snapshots: Int

    /// Recovers `volume` as a node would, and validates the sequence of recovered items.
    init(_ volume: any Volume, owner: StoreHolder = owner) throws {
        var next = 0
        var parts = 0
        var complete = 0
        var openComplete: UInt64?
        var isFirst = true
        journal = try Journal.recover(volume, identity: owner) { item in
            defer { isFirst = false }
            switch item {
            case .snapshotBegan(let number, let isComplete):
                guard isComplete else { return }
                guard isFirst else {
                    throw InvariantViolation(description: "history was replayed before a complete snapshot")
                }
                openComplete = number
            case .snapshotEnded(let number):
                guard openComplete == number else {
                    throw InvariantViolation(description: "a snapshot ends without having started")
                }
                guard parts > 0 else { throw InvariantViolation(description: "a complete snapshot without its state") }
                openComplete = nil
                complete += 1
            case .record(let bytes, _, let writtenAt, _):
                guard writtenAt >= 1_700_000_000_000_000 else {
                    throw InvariantViolation(description: "written \(writtenAt)")
                }
                switch try TestRecord(Array(bytes)) {
                case .numbered(let number):
                    if openComplete != nil, parts == 0, next == 0 { next = number }
                    guard number == next else { throw InvariantViolation(description: "\(number) follows \(next - 1)") }
                    next = number + 1
                case .state(let through, let part, let count):
                    guard openComplete != nil else { return }
                    guard part == parts, part < count else {
                        throw InvariantViolation(description: "unexpected state part \(part)")
                    }
                    parts = part + 1
                    // Numbered records that were appended after the begin marker may precede the state.
                    guard next == 0 || part > 0 || next >= through else {
                        throw InvariantViolation(
                            description: "\(next) numbered records, but the state represents \(through)")
                    }
                    next = max(next, through)
                }
            }
        }
        guard openComplete == nil else {
            throw InvariantViolation(description: "a complete snapshot has no end record")
        }
        recordCount = next
        snapshots = complete
    }
}

/// The completions and events that a workload received from its journal.
///
/// `@unchecked`: only used by one test, on one thread.
final class WorkloadResult: @unchecked Sendable {
    var appended: Int
    /// The number of numbered records that were acknowledged as durable.
    var durable: Int
    var rejected = 0
    var expectedCompletions = 0
    var completions = 0
    var failures: [SystemError] = []
    var events: [JournalEvent] = []
    var closed: Bool?

    init(appended: Int) {
        self.appended = appended
        durable = appended
    }
}

/// A simulated process that appends records and takes snapshots. The same seed produces the same operations.
struct Workload {
    var policy = SyncPolicy.always
    var segmentBytes = 1024
    var turns = 24
    var seed: UInt64 = 1
    var closes = true
    var snapshotPeriod = 7
    /// Virtual time that passes after the last turn, before the journal is closed.
    var finalDelay = Duration.zero

    /// Continues the recovered journal until all turns are done or the volume has crashed.
    @discardableResult
    func run(on volume: MemoryVolume, _ scheduler: VirtualScheduler, _ found: RecoveryResult) throws -> WorkloadResult {
        let result = WorkloadResult(appended: found.recordCount)
        var generator = SeededGenerator(seed: seed)
        let journal = Journal(
            found.journal, on: volume, scheduler: scheduler,
            settings: JournalSettings(sync: policy, segmentBytes: segmentBytes)
        ) { event in
            result.events.append(event)
            if case .failed(let error) = event { result.failures.append(error) }
        }
        journal.start()
        var pendingSnapshotState: (through: Int, part: Int)?
        for turn in 0..<turns where !volume.isCrashed {
            for _ in 0..<Int.random(in: 1...3, using: &generator) { append(journal, result) }
            if let (through, part) = pendingSnapshotState {
                _ = journal.append(TestRecord.state(through: through, part: part, of: 3).bytes)
                pendingSnapshotState = part == 2 ? nil : (through, part + 1)
                if part == 2 { journal.endSnapshot() }
            } else if turn % snapshotPeriod == 3, journal.tryBeginSnapshot() {
                pendingSnapshotState = (result.appended, 0)
            }
            switch UInt8.random(in: 0..<4, using: &generator) {
            case 0: break
            case 1: scheduler.advance(.milliseconds(1500))
            default: scheduler.runUntilIdle()
            }
        }
        scheduler.runUntilIdle()
        if finalDelay > .zero { scheduler.advance(finalDelay) }
        if closes {
            journal.close { result.closed = $0 }
            scheduler.runUntilIdle()
        }
        try checkInvariants(volume, result)
        return result
    }

    private func append(_ journal: Journal, _ result: WorkloadResult) {
        guard journal.append(TestRecord.numbered(result.appended).bytes) else {
            result.rejected += 1
            return
        }
        result.appended += 1
        result.expectedCompletions += 1
        let (number, count) = (result.expectedCompletions, result.appended)
        journal.whenDurable { isDurable in
            result.completions += 1
            if result.completions != number {
                result.events.append(.failed(SystemError(operation: "out of order", code: 0)))
            }
            if isDurable { result.durable = count }
        }
    }

    private func checkInvariants(_ volume: MemoryVolume, _ result: WorkloadResult) throws {
        guard !result.failures.contains(where: { $0.operation == "out of order" }) else {
            throw InvariantViolation(description: "completions were called out of order")
        }
        guard result.failures.count <= 1 else { throw InvariantViolation(description: "a failure was reported twice") }
        guard volume.isCrashed || !closes || result.completions == result.expectedCompletions else {
            throw InvariantViolation(
                description: "\(result.expectedCompletions - result.completions) completions were never called")
        }
    }
}

let syncPolicies: [SyncPolicy] = [.always, .interval(.milliseconds(400)), .never]
