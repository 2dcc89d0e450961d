import ApusMembership
import ApusPrimitives
import ApusService
import ApusViews
import ApusWire

/// The statuses that all nodes returned for one request (`ClusterFanOut.collectStatuses`), with this node's view and
/// gossip records at that time.
struct NodeStatuses: Sendable {
    var responses: [NodeName: NodeStatus]  // Bound: at most one entry per member.
    /// The nodes that did not respond, and the primaries of unavailable ledgers.
    var missing: [NodeName]
    var view: View?
    var members: [MemberRecord]

    var workerList: WorkerList {
        let owners = Dictionary((view?.ledgers ?? []).map { ($0.id, $0.primary.name) }) { first, _ in first }
        return WorkerList(nodes: nodeSlots, workers: externalWorkers, owners: owners)
    }

    var externalWorkers: [ExternalWorker] {
        var reports: [NodeName: ExternalWorker] = [:]
        for (snapshot, reporter) in latestWorkerSnapshots {
            let state: ExternalWorker.State =
                snapshot.isUnresponsive ? .unresponsive : snapshot.isStopping ? .stopping : .alive
            reports[snapshot.name] = ExternalWorker(
                name: snapshot.name, state: state, snapshot: snapshot, node: reporter)
        }
        for share in responses.indexSorted(by: { $0.key < $1.key }).flatMap(\.value.workerLeases) {
            // A worker can hold leases and yet be missing from `reports`, if the node that the worker polled is down.
            // Report such a worker as unresponsive.
            var report = reports[share.worker] ?? ExternalWorker(name: share.worker, state: .unresponsive)
            report.busy += Int(share.count)
            report.runningTasks += share.runs
            reports[share.worker] = report
        }
        return reports.values.indexSorted { $0.name < $1.name }.map { report in
            var report = report
            report.runningTasks = Array(
                report.runningTasks.indexSorted { ($0.since, $0.task) < ($1.since, $1.task) }.prefix(
                    Limits.reportedWorkerRuns))
            return report
        }
    }

    /// One snapshot per worker, from the node that saw the worker most recently.
    private var latestWorkerSnapshots: [(WorkerSnapshot, at: NodeName)] {
        var snapshots: [NodeName: (WorkerSnapshot, at: NodeName)] = [:]
        for (reporter, status) in responses.indexSorted(by: { $0.key < $1.key }) {
            for var snapshot in status.workers {
                guard let (other, otherReporter) = snapshots[snapshot.name] else {
                    snapshots[snapshot.name] = (snapshot, reporter)
                    continue
                }
                snapshot.isNameShared =
                    snapshot.isNameShared || other.isNameShared || snapshot.isDistinctProcess(from: other)
                if snapshot.sinceLastContact <= other.sinceLastContact {
                    snapshots[snapshot.name] = (snapshot, reporter)
                } else {
                    snapshots[snapshot.name] = (other, otherReporter)
                    snapshots[snapshot.name]?.0.isNameShared = snapshot.isNameShared
                }
            }
        }
        return Array(snapshots.values)
    }

    var nodeSlots: [NodeSlots] {
        Set(responses.keys).union(missing).indexSorted().map { name in
            guard let status = responses[name] else {
                return NodeSlots(node: name, isReachable: false, slots: [], taskTypes: [])
            }
            return NodeSlots(
                node: name, isReachable: true,
                slots: (0..<Int(status.slotCount)).map { index in status.busy.first { Int($0.index) == index } },
                taskTypes: status.taskTypes)
        }
    }
}

extension WorkerSnapshot {
    /// Returns whether two different worker processes use the same name, given two snapshots from different nodes. That
    /// is assumed if both snapshots show an open poll, and either of these holds:
    /// - The process details differ.
    /// - Both polls have been open for longer than a single worker needs to switch nodes.
    fileprivate func isDistinctProcess(from other: WorkerSnapshot) -> Bool {
        guard let pollingFor, let others = other.pollingFor else { return false }
        return info.isDifferentProcess(from: other.info) || min(pollingFor, others) > Limits.workerNodeSwitchTime
    }
}

extension Limits {
    fileprivate static let workerNodeSwitchTime = Duration.seconds(2)
}
