import ApusPrimitives
import ApusTaskLedger

/// Checks that every payload that leaves the cluster is the one that was submitted, byte for byte.
///
/// If the cluster composed a task itself, as for a workflow, a schedule or an SQS message, the reference is the entry
/// that accepted the task.
final class PayloadChecker {
    enum Reader: String, CaseIterable {
        case handler, worker, lookup, backup, registry
    }

    struct Reading {
        let task: TaskID
        let payload: [UInt8]
        let reader: Reader
    }

    private let world: World
    private let inspector: ClusterInspector
    private let submissions: Submissions
    /// The readings of tasks that are not yet known to be committed.
    private var unresolved: [Reading] = []  // Bound: the readings of one run.
    private(set) var checkCounts: [Reader: Int] = [:]  // Bound: one entry per case.

    init(_ world: World, _ inspector: ClusterInspector, _ submissions: Submissions) {
        self.world = world
        self.inspector = inspector
        self.submissions = submissions
    }

    /// Checks the payloads that were read since the last call.
    func checkNewReadings() -> Violation? {
        for reading in exchange(&unresolved, with: []) + exchange(&world.observations.payloadReadings, with: []) {
            let (known, history) = (submissions[reading.task], inspector.history(of: reading.task))
            guard let expected = known?.task.spec.payload ?? history?.acceptedPayload else {
                if history == nil { unresolved.append(reading) }
                continue
            }
            checkCounts[reading.reader, default: 0] += 1
            if reading.payload == expected { continue }
            // Requests replace and extend the payloads of scenario tasks. `ScenarioChecker` checks which one an attempt gets.
            if history?.isScenarioTask == true, !ScenarioTask.decodeAll(from: reading.payload).isEmpty { continue }
            // `SharedKeyChecker` checks merged payloads.
            if let key = ScenarioTask.decodeAll(from: expected).first?.sharedKey, key.mergesPayloads,
                ScenarioTask.decodeAll(from: reading.payload).first?.sharedKey == key
            {
                continue
            }
            if isReportedLoss(reading), inspector.isExemptFromChecks(reading.task, sentAt: known?.sentAt) { continue }
            // A ledger that takes over a lost one's task creates its callback again, with the new owner's name.
            if known == nil, history?.isCallback == true, inspector.isExemptFromChecks(reading.task, sentAt: nil) {
                continue
            }
            let (got, wanted) = (
                String(decoding: reading.payload.prefix(200), as: UTF8.self),
                String(decoding: expected.prefix(200), as: UTF8.self)
            )
            return Violation(
                .falsePayload, "a \(reading.reader) got \(got) for \(reading.task), instead of \(wanted)", at: world.now
            )
        }
        return nil
    }

    /// Checks the payloads in the outcomes that Redis holds, and all remaining readings.
    func finalViolation() -> Violation? {
        for (id, result) in (world.redis?.results ?? [:]).sorted(by: { $0.key < $1.key }) {
            guard let payload = JSONPullParser.rawValue(atPath: ["payload"], in: result.document) else { continue }
            world.observations.recordPayload(Array(payload), of: id, readBy: .registry)
        }
        return checkNewReadings()
    }

    /// A task whose payload is lost says so to clients, but never runs.
    private func isReportedLoss(_ reading: Reading) -> Bool {
        reading.reader != .handler && reading.reader != .worker
            && reading.payload.elementsEqual(#"{"apus:lost":true}"#.utf8)
    }
}
