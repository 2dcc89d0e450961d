import ApusNodeCore
import ApusPrimitives
import ApusViews
import ApusWire

/// Faults that damage the files of a data directory, and the operator's repair.
struct DataDamage: FaultSource {
    let injector: FaultInjector

    private static let duplicatedFiles = [StoredNode.identityFile, StoredNode.viewFile].map { [$0, $0 + ".copy"] }

    /// Cuts the node's power, and damages a journal segment, any one file, or both copies of `node` or `view`.
    func damageFiles(ofNode victim: Int, downtime: Duration, fault: Fault) {
        let node = world.nodes[victim]
        crashForDamage(node, downtime: downtime, fault: fault) {
            let files = node.disk.files.filter { $0.bytes > 0 }.map(\.name)
            let choices: [(value: [[String]], weight: Int)] = [
                (files.filter(Self.isSegment).map { [$0] }, 6), (files.map { [$0] }, 3), (Self.duplicatedFiles, 1),
            ]
            for name in random.pickWeighted(choices).randomElement(using: &random) ?? [] {
                damageFile(named: name, of: node, with: fault.kind.fileDamage ?? .bitFlip)
            }
        }
    }

    /// Copies the node's data directory now, and puts the copy back after `delay`.
    func restoreOldCopy(ofNode victim: Int, after delay: Duration, fault: Fault) {
        let node = world.nodes[victim]
        let (copy, then) = (node.disk.snapshot(), groundTruth.machines[victim])
        let wasOneOfSeveralVoters = storedViews(of: node).allSatisfy { $0.voters.count > 1 }
        scheduleUnlessHealed(after: delay) { [self] in
            // A copy from before a loss would bring back a store or a vote that the cluster has given up.
            guard then.installedView != nil, then.lastLoss == groundTruth.machines[victim].lastLoss else {
                return recordWeakened(fault.kind)
            }
            injector.beforeCrash()
            // No other voter could correct the votes that this one forgets, even in a run that allows data loss.
            guard groundTruth.hasQuorum(withoutNode: victim), wasOneOfSeveralVoters else {
                return recordWeakened(fault.kind)
            }
            crashForDamage(node, downtime: delay / 4, fault: fault) {
                eventLog.record(world.now, "the data directory of node \(victim) is set back by \(delay)")
                node.disk.restore(copy)
                groundTruth.recordRestoredCopy(onNode: victim, takenOf: then)
            }
        }
    }

    func corruptJournal(ofRunningNode victim: Int) {
        let node = world.nodes[victim]
        guard node.isUp, injector.disks.isSafeToDestroyDisk(ofNode: victim),
            let segment = node.disk.files.map(\.name).filter(Self.isSegment).randomElement(using: &random)
        else { return recordWeakened(.journalRot) }
        damageFile(named: segment, of: node, with: .bitFlip)
        if world.settings.diskPayloads != nil { groundTruth.machines[victim].decayedSegments.insert(segment) }
    }

    /// Damages the payloads on purpose, because a random bit of the journal rarely belongs to one that is read again.
    func corruptPayloads(ofRunningNode node: SimulatedNode) {
        guard world.settings.diskPayloads != nil, node.isUp, injector.disks.isSafeToDestroyDisk(ofNode: node.index)
        else {
            return recordWeakened(.payloadRot)
        }
        for segment in node.disk.files.map(\.name).filter(Self.isSegment)
        where node.disk.flipBits(inEachOccurrenceOf: HandlerScript.markEnd, inFileNamed: segment) > 0 {
            groundTruth.machines[node.index].decayedSegments.insert(segment)
            groundTruth.recordJournalDamage(onNode: node.index)
        }
    }

    /// Flips a bit in a random result file on the node's disk. Only files with an identical copy on another node are
    /// chosen.
    func corruptResultFile(onNode victim: Int) {
        let disk = world.nodes[victim].disk
        let others = world.nodes.filter { $0.index != victim }
        let results = world.nodes[victim].resultFiles.filter { file in
            others.contains { other in
                other.resultFiles.contains {
                    $0.id == file.id && other.contents(of: $0) == world.nodes[victim].contents(of: file)
                }
            }
        }
        guard !results.isEmpty else {
            recordWeakened(.bitRot)
            return
        }
        let file = results[Int.random(in: 0..<results.count, using: &random)]
        let range = file.offset..<file.offset + file.byteCount
        guard let flip = disk.flipBit(in: .durable, ofFileNamed: file.name, within: range) else { return }
        eventLog.record(world.now, "bit \(flip.bit) of byte \(flip.offset) of \(file.name) at node \(victim) flips")
    }

    /// Cuts the node's power and runs `damage`, unless that could destroy a last replica. In half of the faults, the
    /// nodes that share a ledger with it crash too and return later, so that the damaged replica is the first one back.
    private func crashForDamage(_ node: SimulatedNode, downtime: Duration, fault: Fault, _ damage: () -> Void) {
        guard injector.disks.isSafeToDestroyDisk(ofNode: node.index) else {
            recordWeakened(fault.kind)
            return injector.processes.takeNodeDown(node.index, for: downtime, fault: fault) { node.crash(.kill) }
        }
        injector.processes.takeNodeDown(node.index, for: downtime, fault: fault) {
            injector.disks.cutPower(toNode: node.index, fault: fault)
            damage()
        }
        guard fault.amount.isMultiple(of: 2),
            let ledger = groundTruth.view?.ledgers.filter({ $0.hasReplica(on: node.name) }).randomElement(
                using: &random)
        else { return }
        for other in ledger.replicas.compactMap({ groundTruth.nodeIndex(named: $0.name) }) where other != node.index {
            let delay = Duration.milliseconds(Int64(random.drawLogUniform(in: 500...30_000)))
            injector.processes.takeNodeDown(other, for: downtime + delay, fault: fault) {
                world.nodes[other].crash(.kill)
            }
        }
    }

    private func damageFile(named name: String, of node: SimulatedNode, with damage: VirtualDisk.Damage) {
        guard let description = node.disk.damageFile(named: name, with: damage) else { return }
        eventLog.record(world.now, "node \(node.index): \(description)")
        groundTruth.machines[node.index].damagedFiles.insert(name)
        let isOnlyCopy =
            Self.duplicatedFiles.contains { $0[0] == name } && node.disk.contents(ofFileNamed: name + ".copy") == nil
        if groundTruth.applies(.missingCopy, if: isOnlyCopy && node.disk.counters.diskFullErrors > 0) {
            groundTruth.machines[node.index].damagedFiles.insert(name + ".copy")
        }
        if Self.isSegment(name) { groundTruth.recordJournalDamage(onNode: node.index) }
        if hasLostBothCopies(node) { groundTruth.recordPossibleVoteLoss(onNode: node.index) }
    }

    private static func isSegment(_ name: String) -> Bool { name.hasPrefix("journal-") }

    /// Returns whether the node's disk says which cluster it belongs to.
    func hasStoredView(_ node: SimulatedNode) -> Bool { !storedViews(of: node).isEmpty }

    private func storedViews(of node: SimulatedNode) -> [View] {
        Self.duplicatedFiles[1].compactMap { name in
            // Dropped: why the copy is unreadable, because the node then uses the other one.
            (try? VoterRecord(fileBytes: node.disk.contents(ofFileNamed: name) ?? []))?.view
        }
    }

    private func hasLostBothCopies(_ node: SimulatedNode) -> Bool {
        Self.duplicatedFiles.contains { groundTruth.machines[node.index].damagedFiles.isSuperset(of: $0) }
    }

    /// Returns whether the node may refuse to start: it has lost both copies of `node` or `view`, or it has lost data
    /// and its own view names no other replica for one of its ledgers.
    func mayNeedOperator(_ node: SimulatedNode) -> Bool {
        guard !hasLostBothCopies(node) else { return true }
        guard groundTruth.machines[node.index].lastLoss != nil else { return false }
        return Self.duplicatedFiles[1].contains { name in
            // Dropped: why the copy is unreadable, because the node then uses the other one.
            guard let record = try? VoterRecord(fileBytes: node.disk.contents(ofFileNamed: name) ?? []) else {
                return false
            }
            return record.view?.ledgers.contains { $0.replicas.map(\.name) == [node.name] } ?? true
        }
    }

    func repairDataDirectory(of node: SimulatedNode) {
        eventLog.record(world.now, "an operator repairs the data directory of node \(node.index)")
        do {
            // Recorded now, because a view may drop the lost ledgers before the restarted node is first inspected.
            let isRepaired = try node.repairDataDirectory {
                groundTruth.recordStoreLoss(onNode: node.index, includingVoterState: false)
            }
            if !isRepaired {
                node.loseDisk()
                groundTruth.recordStoreLoss(onNode: node.index, includingVoterState: true)
            }
        } catch {
            // A disk fault interrupted the repair. The next call of `restartStoppedNodes` repeats it.
            eventLog.record(world.now, "node \(node.index): \(error)")
        }
    }
}
