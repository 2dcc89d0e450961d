import ApusNodeCore
import ApusPrimitives

/// Faults that lose, corrupt, slow down or fill disks, and the operator's journal repair.
extension FaultInjector {
    func cutPower(toNode victim: Int, fault: Fault) {
        let node = world.nodes[victim]
        let isSynced = plan.options["sync"] == 0
        guard isSynced || plan.allowsDataLoss || groundTruth.ledgersWithLastIntactReplica(onNode: victim).isEmpty else {
            weakenedCounts[fault.kind, default: 0] += 1
            return node.crash(.kill)
        }
        if fault.kind == .tornTail { node.disk.flipBit(in: .unsynced) }
        node.crash(.powerLoss)
        if !isSynced { groundTruth.recordUnsyncedDataLoss(onNode: victim) }
    }

    func isSafeToDestroyDisk(ofNode node: Int) -> Bool {
        groundTruth.isClusterRegistered && groundTruth.doesSeedMajorityKnowCluster(withoutNode: node)
            && (plan.allowsDataLoss
                || groundTruth.hasQuorum(withoutNode: node)
                    && groundTruth.ledgersWithLastIntactReplica(onNode: node).isEmpty)
    }

    func wipeDisk(ofNode victim: Int, downtime duration: Duration, fault: Fault) {
        guard isSafeToDestroyDisk(ofNode: victim) else {
            weakenedCounts[fault.kind, default: 0] += 1
            return takeNodeDown(victim, for: duration, fault: fault) { world.nodes[victim].crash(.kill) }
        }
        takeNodeDown(victim, for: duration, fault: fault) {
            let node = world.nodes[victim]
            node.loseDisk()
            groundTruth.recordStoreLoss(onNode: victim, includingVoterState: true)
        }
    }

    func flipJournalBit(onNode victim: Int, downtime duration: Duration, fault: Fault) {
        guard isSafeToDestroyDisk(ofNode: victim) else {
            weakenedCounts[fault.kind, default: 0] += 1
            return takeNodeDown(victim, for: duration, fault: fault) { world.nodes[victim].crash(.kill) }
        }
        takeNodeDown(victim, for: duration, fault: fault) {
            let node = world.nodes[victim]
            node.crash(.powerLoss)
            let journal = node.disk.files.filter { $0.name.hasPrefix("journal-") && $0.bytes > 0 }.map(\.name)
            guard !journal.isEmpty else { return }
            let file = journal[Int.random(in: 0..<journal.count, using: &random)]
            guard let flip = node.disk.flipBit(in: .durable, ofFileNamed: file) else { return }
            eventLog.record(world.now, "bit \(flip.bit) of byte \(flip.offset) of \(flip.file) at node \(victim) flips")
            groundTruth.machines[victim].hasCorruptJournal = true
            groundTruth.recordUnsyncedDataLoss(onNode: victim)
        }
    }

    /// Flips a bit in a random result file on the node's disk. Only files with an identical copy on another node are
    /// chosen.
    func corruptResultFile(onNode victim: Int) {
        let disk = world.nodes[victim].disk
        let others = world.nodes.filter { $0.index != victim }
        let results = disk.files.map(\.name).filter { name in
            ResultFile.parse(fileName: name) != nil
                && others.contains { $0.disk.contents(ofFileNamed: name) == disk.contents(ofFileNamed: name) }
        }
        guard !results.isEmpty else {
            weakenedCounts[.bitRot, default: 0] += 1
            return
        }
        let name = results[Int.random(in: 0..<results.count, using: &random)]
        guard let flip = disk.flipBit(in: .durable, ofFileNamed: name) else { return }
        eventLog.record(world.now, "bit \(flip.bit) of byte \(flip.offset) of \(name) at node \(victim) flips")
    }

    func injectDiskFault(onNode victim: Int, for duration: Duration, fault: Fault) {
        trackNewNodes()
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
            case .slowDisk: disk.settings.jitter = diskSettings.jitter
            case .fullDisk: disk.settings.capacity = diskSettings.capacity
            // Undo the decrement above, so that the disk still counts as faulty. The scheduled I/O error may still
            // occur later and make the node exit.
            default: groundTruth.machines[victim].activeDiskFaults += 1
            }
        }
    }

    /// Removes the node's journal files, to simulate `apus journal repair`.
    func repairJournal(of node: SimulatedNode) {
        eventLog.record(world.now, "the journal of node \(node.index) is quarantined")
        do {
            for file in node.disk.files where file.name.hasPrefix("journal-") {
                try node.disk.apply(.remove(file.name))
            }
            try node.disk.apply(.syncDirectory)
        } catch {
            // The repair failed because of a disk fault. The next call of `restartStoppedNodes` retries the repair.
            return eventLog.record(world.now, "node \(node.index): \(error)")
        }
        groundTruth.machines[node.index].hasCorruptJournal = false
        groundTruth.recordStoreLoss(onNode: node.index, includingVoterState: false)
    }
}
