import ApusPrimitives

/// Faults that lose, slow down, stall or fill disks.
struct DiskFaults: FaultSource {
    let injector: FaultInjector

    func cutPower(toNode victim: Int, fault: Fault) {
        let node = world.nodes[victim]
        let isSynced = plan.options["sync"] == 0
        guard isSynced || plan.allowsDataLoss || groundTruth.ledgersWithLastIntactReplica(onNode: victim).isEmpty else {
            recordWeakened(fault.kind)
            return node.crash(.kill)
        }
        if fault.kind == .tornTail { node.disk.flipBit(in: .unsynced) }
        node.crash(.powerLoss)
        if !isSynced { groundTruth.recordJournalDamage(onNode: victim) }
    }

    func cutPower(toDomainOf victim: SimulatedNode, for duration: Duration, fault: Fault) {
        for node in world.nodes where node.failureDomain == victim.failureDomain {
            injector.processes.takeNodeDown(node.index, for: duration, fault: fault) {
                cutPower(toNode: node.index, fault: fault)
            }
        }
    }

    func stallDisks(of nodes: [SimulatedNode], for duration: Duration) {
        injector.trackNewNodes()
        let kind: DiskStall.Kind = random.drawBool(percent: 50) ? .writes : .readsAndWrites
        for node in nodes {
            groundTruth.machines[node.index].activeDiskFaults += 1
            node.disk.stall.begin(kind)
            scheduleUnlessHealed(after: duration) { [self] in
                groundTruth.machines[node.index].activeDiskFaults -= 1
                groundTruth.machines[node.index].lastDiskFaultEnd = world.now
                node.disk.stall.end(kind)
            }
        }
    }

    func isSafeToDestroyDisk(ofNode node: Int) -> Bool {
        groundTruth.isClusterRegistered && groundTruth.doesSeedMajorityKnowCluster(withoutNode: node)
            && (plan.allowsDataLoss
                || groundTruth.hasQuorum(withoutNode: node)
                    && groundTruth.ledgersWithLastIntactReplica(onNode: node).isEmpty)
    }

    func wipeDisk(ofNode victim: Int, downtime duration: Duration, fault: Fault) {
        guard isSafeToDestroyDisk(ofNode: victim) else {
            recordWeakened(fault.kind)
            return injector.processes.takeNodeDown(victim, for: duration, fault: fault) {
                world.nodes[victim].crash(.kill)
            }
        }
        injector.processes.takeNodeDown(victim, for: duration, fault: fault) {
            let node = world.nodes[victim]
            node.loseDisk()
            groundTruth.recordStoreLoss(onNode: victim, includingVoterState: true)
        }
    }

    func injectDiskFault(onNode victim: Int, for duration: Duration, fault: Fault) {
        injector.trackNewNodes()
        let disk = world.nodes[victim].disk
        groundTruth.machines[victim].activeDiskFaults += 1
        switch fault.kind {
        case .slowDisk: disk.settings.jitter = .milliseconds(Int64(fault.amount))
        case .fullDisk: disk.settings.capacity = disk.usedBytes
        default: disk.scheduleFailure(afterOperationCount: fault.amount)
        }
        scheduleUnlessHealed(after: duration) { [self] in
            groundTruth.machines[victim].activeDiskFaults -= 1
            groundTruth.machines[victim].lastDiskFaultEnd = world.now
            switch fault.kind {
            case .slowDisk: disk.settings.jitter = injector.diskSettings.jitter
            case .fullDisk: disk.settings.capacity = injector.diskSettings.capacity
            // Undo the decrement above, so that the disk still counts as faulty. The scheduled I/O error may still
            // occur later and make the node exit.
            default: groundTruth.machines[victim].activeDiskFaults += 1
            }
        }
    }

    /// Returns whether a disk operation has failed since the node's process was last started.
    func hasSeenDiskError(_ node: SimulatedNode) -> Bool {
        let (now, before) = (node.disk.counters, node.diskCountersAtStart)
        return now.errors + now.diskFullErrors > before.errors + before.diskFullErrors
    }
}
