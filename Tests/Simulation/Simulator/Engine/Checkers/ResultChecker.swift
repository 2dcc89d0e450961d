import ApusNodeCore
import ApusPrimitives
import ApusTaskLedger

/// Checks, long after all faults were healed, that the large results of completed tasks are stored on the nodes that
/// their ledgers name.
struct ResultChecker {
    private let world: World
    private let groundTruth: GroundTruth
    private let isExempt: (TaskID) -> Bool
    /// Each node's result files, because listing a disk for each result would take quadratic time.
    private let files: [[ResultID: [ResultFile]]]

    init(world: World, groundTruth: GroundTruth, isExempt: @escaping (TaskID) -> Bool) {
        (self.world, self.groundTruth, self.isExempt) = (world, groundTruth, isExempt)
        files = world.nodes.map { Dictionary(grouping: $0.resultFiles, by: \.id) }
    }

    /// Returns a violation for the first result that is missing, or whose copies are too few or share a failure domain.
    /// - Parameter records: The records of all tasks in all ledgers.
    func firstViolation(in records: [TaskID: TaskRecord]) -> Violation? {
        guard let view = groundTruth.view else { return nil }
        for id in records.keys.sorted() {
            guard let (result, detached) = records[id]?.detachedResult, !isExempt(id) else { continue }
            var intact: [StoreHolder] = []
            var damaged: [StoreHolder] = []
            for holder in detached.holders {
                guard let index = groundTruth.nodeIndex(named: holder.name) else { continue }
                let disk = world.nodes[index].disk
                let stored = files[index][result] ?? []
                if stored.contains(where: { world.nodes[index].isIntact($0, as: detached) }) {
                    intact.append(holder)
                } else if disk.counters.wipes + disk.counters.damagedFiles > 0 || world.settings.sync != .always
                    || world.nodes.contains(where: { $0.name == holder.name && $0.index != index })
                {
                    damaged.append(holder)
                } else {
                    return Violation(
                        .resultLost, "\(result): \(holder) does not have it, although its disk was never damaged",
                        at: world.now)
                }
            }
            func isMember(_ holder: StoreHolder) -> Bool { view.members.contains { $0.replica == holder } }
            // While one member has an intact copy, the cluster must restore the other copies.
            guard intact.contains(where: isMember) else { continue }
            let wanted = min(Int(view.settings.copies), view.members.count)
            guard intact.count(where: isMember) >= wanted, !damaged.contains(where: isMember) else {
                return Violation(
                    .resultLost,
                    "\(result) is stored on \(intact), but needs \(wanted) replicas; the replicas on \(damaged) are damaged",
                    at: world.now)
            }
            let domainCount = Set(groundTruth.domains(of: view.members.map(\.replica))).count
            guard Set(groundTruth.domains(of: intact.filter(isMember))).count >= min(wanted, domainCount) else {
                return Violation(.zoneLossFatal, "replicas of \(result) share a domain: \(intact)", at: world.now)
            }
        }
        return nil
    }

    /// The number of results that `firstViolation` would report.
    func countViolations(in records: [TaskID: TaskRecord]) -> Int {
        records.count { firstViolation(in: [$0.key: $0.value]) != nil }
    }
}

extension SimulatedNode {
    /// Returns whether the node's disk has the result file with the correct checksum.
    func hasIntactResult(_ id: ResultID, _ result: DetachedResult) -> Bool {
        resultFiles.contains { $0.id == id && isIntact($0, as: result) }
    }

    fileprivate func isIntact(_ file: ResultFile, as result: DetachedResult) -> Bool {
        contents(of: file).map(ResultFile.checksum) == result.checksum
    }

    var resultFiles: [ResultFile] { disk.files.compactMap { ResultFile(name: $0.name) } }

    func contents(of file: ResultFile) -> [UInt8]? {
        disk.contents(ofFileNamed: file.name).map { Array($0.dropFirst(file.offset).prefix(file.byteCount)) }
    }
}

extension World {
    /// The number of result files on all disks.
    var largeResultCount: Int {
        nodes.reduce(0) { $0 + $1.resultFiles.count }
    }
}
