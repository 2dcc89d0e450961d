import ApusPrimitives
import ApusViews

/// Tracks which nodes are affected by faults, and since when.
extension GroundTruth {
    func recordFaultStart(onNodes nodes: [Int]) { for node in nodes { machines[node].activeFaults += 1 } }

    func recordFaultEnd(onNodes nodes: [Int]) {
        for node in nodes {
            machines[node].activeFaults -= 1
            machines[node].lastFaultEnd = world.now
        }
    }

    /// Whether no fault is active, apart from faults on nodes that are out of service.
    var hasNoActiveFault: Bool { machines.allSatisfy { $0.activeFaults == 0 || $0.isOutOfService } }

    /// Whether the network, in the absence of faults, loses no packets and is fast enough that no permit or lease
    /// expires.
    var isNetworkReliable: Bool {
        let path = world.settings.network.path
        return path.loss == 0 && path.jitter < .milliseconds(200)
    }

    /// Returns whether all nodes have been running in the same view, without faults, since the given time.
    func isFaultFree(since: Instant) -> Bool {
        guard isNetworkReliable else { return false }
        return world.nodes.allSatisfy { node in
            let machine = machines[node.index]
            return node.isUp && !node.isPaused && !wasAffectedByFault(node.index, since: since)
                && machine.installedView?.number == view?.number && machine.installedAt + .seconds(10) < since
        }
    }

    /// Returns whether a fault has affected the node or its links at any time from 10 s before `since` until now.
    func wasAffectedByFault(_ node: Int, since: Instant) -> Bool {
        let machine = machines[node]
        return machine.activeFaults > 0 || machine.lastFaultEnd.map { $0 + .seconds(10) > since } ?? false
    }

    /// Returns whether a disk fault could have made the node's process exit at any time from `since` until now. If
    /// `since` is nil, only the present is considered.
    func mayExitOnDiskFault(_ node: Int, since: Instant? = nil) -> Bool {
        let machine = machines[node]
        // Allow 40 s, because a paused process sees the disk error only when it resumes.
        return machine.activeDiskFaults > 0
            || machine.lastDiskFaultEnd.map { $0 + .seconds(40) > since ?? world.now } ?? false
    }
}
