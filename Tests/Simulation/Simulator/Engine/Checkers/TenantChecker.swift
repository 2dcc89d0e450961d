import ApusPrimitives
import ApusTaskLedger

/// Applies `KeyLimitChecker` and `SharedKeyChecker` to the tasks of `TenantClients`, until a ledger loses committed entries.
final class TenantChecker {
    let limits: KeyLimitChecker
    private(set) var keys: SharedKeyChecker
    private let groundTruth: GroundTruth
    private let updateGroundTruth: () -> Violation?

    init(_ groundTruth: GroundTruth, _ inspector: ClusterInspector, updateGroundTruth: @escaping () -> Violation?) {
        self.groundTruth = groundTruth
        self.updateGroundTruth = updateGroundTruth
        limits = KeyLimitChecker(groundTruth)
        keys = SharedKeyChecker(groundTruth: groundTruth, inspector: inspector)
    }

    /// Checks a handler run that has just started. Must be called from outside any node's process.
    /// - Parameter requests: The clients' requests, or nil if they were sent to another cluster.
    func checkStart(ofRunAt index: Int, requests: [TenantRequest]?) -> Violation? {
        let run = groundTruth.world.observations.runs[index]
        guard let tasks = groundTruth.world.observations.inputs[index]?.scenarioTasks, tasks[0].tenant != nil else {
            return nil
        }
        let start = SharedKeyChecker.Start(run: run, key: tasks[0].sharedKey, numbers: tasks.map(\.number))
        keys.starts.append(start)
        // A paused node or worker may start an attempt whose lease has been revoked.
        func leasedRecord() -> TaskRecord? {
            groundTruth.currentRecord(of: run.task).flatMap { $0.lease?.token == run.token ? $0 : nil }
        }
        if let record = leasedRecord() { limits.recordStart(of: record) }
        return confirm {
            guard let record = leasedRecord() else { return nil }
            return limits.violation(atStartOf: record) ?? keys.checkExclusion(of: start)
                ?? requests.flatMap { keys.check(start, against: $0) }
        }
    }

    func checkDuplicatesAreMerged() -> Violation? { confirm(keys.checkDuplicatesAreMerged) }

    func finalViolation(for requests: [TenantRequest]) -> Violation? { confirm { keys.finalViolation(for: requests) } }

    /// Repeats a failed check with the newest view, which the ground truth learns only at an inspection.
    private func confirm(_ check: () -> Violation?) -> Violation? {
        guard groundTruth.exemptLedgers.isEmpty, check() != nil else { return nil }
        return updateGroundTruth() ?? (groundTruth.exemptLedgers.isEmpty ? check() : nil)
    }
}
