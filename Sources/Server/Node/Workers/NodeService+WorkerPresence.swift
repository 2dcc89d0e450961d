import ApusPrimitives
import ApusService
import ApusWire

/// Records the presence of workers, and builds the cluster-wide worker list.
extension NodeService {
    func leaseTasks(_ request: LeaseRequest) async -> LeaseResponse {
        let requestID = node.workerPresence.recordRequest(request, at: node.now)
        if let app = request.info.app { components.history.markWorkerVersion(version: app, serving: request.taskTypes) }
        let response = await handleLeaseRequest(request)
        node.workerPresence.recordResponse(requestID, isDisconnected: Task.isCancelled, at: node.now)
        return response
    }

    func workerList() async -> WorkerList { workerList(from: await collectStatuses()) }

    func workerList(from statuses: NodeStatuses) -> WorkerList {
        WorkerList(nodes: nodeSlots(from: statuses), workers: workerSummaries(from: statuses))
    }

    private func workerSummaries(from statuses: NodeStatuses) -> [WorkerSummary] {
        var reports: [NodeName: WorkerSummary] = [:]
        for (snapshot, reporter) in latestWorkerSnapshots(from: statuses) {
            reports[snapshot.name] = WorkerSummary(snapshot, at: reporter)
        }
        for share in statuses.responses.sorted(by: { $0.key < $1.key }).flatMap(\.value.workerLeases) {
            // A worker that holds leases may be unlisted, because the node that it polled is down.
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

    /// Returns one snapshot per worker, from the node that saw the worker most recently.
    func latestWorkerSnapshots(from statuses: NodeStatuses) -> [(WorkerSnapshot, at: NodeName)] {
        var snapshots: [NodeName: (WorkerSnapshot, at: NodeName)] = [:]
        for (reporter, status) in statuses.responses.sorted(by: { $0.key < $1.key }) {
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
}

extension WorkerSnapshot {
    /// Returns whether two snapshots from different nodes belong to separate processes: requests are waiting at both
    /// nodes, and either their metadata differs or they have overlapped for longer than a worker needs to switch nodes.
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
