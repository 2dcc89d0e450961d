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
        WorkerList(nodes: nodeSlots, workers: workerSummaries)
    }

    private var workerSummaries: [WorkerSummary] {
        var reports: [NodeName: WorkerSummary] = [:]
        for (snapshot, reporter) in latestWorkerSnapshots {
            reports[snapshot.name] = WorkerSummary(snapshot, at: reporter)
        }
        for share in responses.sorted(by: { $0.key < $1.key }).flatMap(\.value.workerLeases) {
            // A worker can hold leases and yet be missing from `reports`, if the node that the worker polled is down.
            // Report such a worker as unresponsive.
            var report = reports[share.worker] ?? WorkerSummary(name: share.worker, state: .unresponsive)
            report.busy += Int(share.count)
            report.runningTasks += share.runs.map {
                WorkerSummary.RunningTask(task: $0.task, taskType: $0.taskType, since: $0.since)
            }
            reports[share.worker] = report
        }
        return reports.values.sorted { $0.name < $1.name }.map { report in
            var report = report
            report.runningTasks = Array(
                report.runningTasks.sorted { ($0.since, $0.task) < ($1.since, $1.task) }.prefix(
                    Limits.reportedWorkerRuns))
            return report
        }
    }

    /// One snapshot per worker, from the node that saw the worker most recently.
    private var latestWorkerSnapshots: [(WorkerSnapshot, at: NodeName)] {
        var snapshots: [NodeName: (WorkerSnapshot, at: NodeName)] = [:]
        for (reporter, status) in responses.sorted(by: { $0.key < $1.key }) {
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
        Set(responses.keys).union(missing).sorted().map { name in
            guard let status = responses[name] else {
                return NodeSlots(node: name, isReachable: false, slots: [], taskTypes: [])
            }
            return NodeSlots(
                node: name, isReachable: true,
                slots: (0..<Int(status.slotCount)).map { index in
                    guard let busy = status.busy.first(where: { Int($0.index) == index }) else {
                        return NodeSlots.Slot(index: index)
                    }
                    return NodeSlots.Slot(
                        index: index, task: busy.task, taskType: busy.taskType, queue: busy.queue,
                        owner: view?.ledger(busy.ledger)?.primary.name, since: busy.since)
                }, taskTypes: status.taskTypes)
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

extension WorkerSummary {
    fileprivate init(_ snapshot: WorkerSnapshot, at node: NodeName) {
        self.init(
            name: snapshot.name,
            state: snapshot.isUnresponsive ? .unresponsive : snapshot.isStopping ? .stopping : .alive,
            info: snapshot.info,
            taskTypes: snapshot.taskTypes, queues: snapshot.queues, slots: Int(snapshot.info.slots ?? snapshot.limit),
            node: node,
            timeSinceContact: snapshot.sinceLastContact, isNameShared: snapshot.isNameShared)
        hasMoreTypes = taskTypes.count == Limits.reportedWorkerTypes
        hasMoreQueues = queues.count == Limits.reportedWorkerTypes
    }
}

extension Limits {
    fileprivate static let workerNodeSwitchTime = Duration.seconds(2)
}
