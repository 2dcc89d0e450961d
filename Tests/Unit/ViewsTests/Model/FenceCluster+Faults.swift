import ApusPrimitives
import ApusViews

/// Fault injection, and the views that nodes propose in response.
extension FenceCluster {
    mutating func injectRandomFault() throws(Violation) {
        guard let index = nodes.indices.randomElement(using: &random) else { return }
        switch Int.random(in: 0..<12, using: &random) {
        case 0...5: deposePrimary()
        case 6: partitionNetwork()
        case 7: pauseNode(index, .stopped, for: randomMilliseconds(100...5000))
        case 8: pauseNode(index, .asleep, for: randomMilliseconds(1100...6000))
        case 9...10: crashNode(index, for: randomMilliseconds(20...3000))
        default:
            // Draining is permanent: the node hands over its ledger and has no further role in the run.
            if nodes.count(where: { $0.isDraining }) == 0, nodes.count > 3, nodes[index].isAwake {
                log("\(nodes[index].id) drains")
                nodes[index].isDraining = true
            }
        }
    }

    /// Deposes the primary without its knowledge. The primary is partitioned with some other nodes, is paused, or
    /// misses the decided views. It later returns.
    private mutating func deposePrimary() {
        let newest = nodes.compactMap(\.view).max { $0.number < $1.number }
        guard let primary = newest?.ledger(Self.ledger)?.primary.name,
            let index = nodes.firstIndex(where: { $0.name == primary })
        else { return }
        log("\(primary) will be deposed")
        if chance(10), let successor = nodes.filter({ $0.name != primary }).randomElement(using: &random) {
            return replaceVoters(with: successor.name, andThenRemove: primary)
        }
        isSlow = chance(40)
        isReplacingVoters = chance(30)
        if isReplacingVoters {
            nodesToRemove = []
            queue.add(.followUpFault(.removePrimary(primary)), at: now + randomMilliseconds(200...800))
        } else {
            nodesToRemove = chance(80) ? [primary] : []
        }
        switch Int.random(in: 0..<10, using: &random) {
        case 0...2:
            for node in nodes.indices { nodes[node].group = node == index || chance(25) ? 1 : 0 }
        case 3: pauseNode(index, chance(50) ? .stopped : .asleep, for: randomMilliseconds(1100...5000))
        default:
            for node in nodes.indices { nodes[node].dropsDecisions = node == index || chance(40) }
            nodes[index].dropsViewMessages = chance(50)
        }
        if chance(40) {
            queue.add(.followUpFault(.crashSuccessor(of: primary)), at: now + randomMilliseconds(300...1200))
        }
        if chance(flaw == .wipedVoterGrants ? 100 : 15) {
            queue.add(.followUpFault(.wipeVoterDisk), at: now + randomMilliseconds(200...1200))
        }
        queue.add(.restoreNetwork, at: now + randomMilliseconds(1500...4500))
    }

    /// Deposes the primary in a view that none of its voters votes on or learns of.
    private mutating func replaceVoters(with successor: NodeName, andThenRemove primary: NodeName) {
        soleVoter = successor
        nodesToRemove = []
        for node in nodes.indices { nodes[node].dropsDecisions = nodes[node].name != successor }
        queue.add(.followUpFault(.removePrimary(primary)), at: now + randomMilliseconds(200...800))
        queue.add(.restoreNetwork, at: now + randomMilliseconds(3000...5000))
    }

    mutating func injectFollowUpFault(_ fault: FollowUpFault) {
        let newest = nodes.compactMap(\.view).max { $0.number < $1.number }
        switch fault {
        case .crashSuccessor(let name):
            guard let successor = newest?.ledger(Self.ledger)?.primary.name, successor != name,
                let index = nodes.firstIndex(where: { $0.name == successor })
            else { return }
            crashNode(index, for: randomMilliseconds(5...100))
        case .wipeVoterDisk:
            let voters = nodes.indices.filter { index in
                newest?.voters.contains { $0.name == nodes[index].name } ?? false
            }
            guard !hasWiped, voters.count > 2, let index = voters.randomElement(using: &random) else { return }
            crashNode(index, for: randomMilliseconds(5...100), wiped: true)
        case .removePrimary(let name):
            nodesToRemove = [name]
        }
    }

    mutating func restoreNetwork() {
        for node in nodes.indices {
            nodes[node].group = 0
            nodes[node].dropsDecisions = false
            nodes[node].dropsViewMessages = false
        }
        isSlow = false
        isReplacingVoters = false
        soleVoter = nil
    }

    private mutating func partitionNetwork() {
        for node in nodes.indices { nodes[node].group = Int.random(in: 0...1, using: &random) }
        log("split: \(nodes.map { "\($0.name)\($0.group)" })")
    }

    private mutating func pauseNode(_ index: Int, _ pauseState: PauseState, for duration: Duration) {
        guard nodes[index].isAwake else { return }
        log("\(nodes[index].id) is \(pauseState) for \(duration)")
        nodes[index].pauseState = pauseState
        nodes[index].pausedSince = now
        queue.add(.wake(index), at: now + duration)
    }

    mutating func resumeNode(_ index: Int) throws(Violation) {
        guard nodes[index].pauseState != .running else { return }
        let gap = now - nodes[index].pausedSince
        if nodes[index].pauseState == .asleep { nodes[index].slept += gap }
        nodes[index].pauseState = .running
        log("\(nodes[index].id) wakes up")
        if gap > Limits.permitPauseThreshold, flaw != .ignorePause { nodes[index].permit.revokeAfterProcessPause() }
        let backlog = nodes[index].backlog
        nodes[index].backlog = []
        for event in backlog { queue.add(event, at: now) }
    }

    mutating func crashNode(_ index: Int, for pause: Duration, wiped: Bool = false) {
        guard nodes[index].isUp else { return }
        log("\(nodes[index].id) crashes")
        if nodes[index].pauseState == .asleep { nodes[index].slept += now - nodes[index].pausedSince }
        nodes[index].machine = nil
        nodes[index].process += 1
        nodes[index].pauseState = .running
        // The node's periodic turn continues in the next process, but messages from other nodes are lost.
        for case .turn in nodes[index].backlog { queue.add(.turn(index), at: now) }
        nodes[index].backlog = []
        if wiped {
            hasWiped = true
            log("its disk is lost")
            nodes[index].formerDisk = nodes[index].disk
            nodes[index].disk = StoreID(nodes[index].disk.rawValue + 1)
            nodes[index].store = StoreID(nodes[index].store.rawValue + 1)
            nodes[index].durable = VoterRecord(generation: nodes[index].durable.generation)
        }
        queue.add(.restart(index), at: now + pause)
    }

    mutating func healAllFaults() throws(Violation) {
        isHealed = true
        log("all faults are healed")
        restoreNetwork()
        for index in nodes.indices {
            try resumeNode(index)
            if !nodes[index].isUp { startNode(index) }
        }
    }

    // MARK: View proposals

    /// Makes a random voter propose the view after its own. Gossip may be wrong, so any node may be treated as dead.
    mutating func proposeRandomView() throws(Violation) {
        let candidates = nodes.indices.filter { nodes[$0].isAwake && nodes[$0].machine?.isVoter == true }
        guard let index = candidates.randomElement(using: &random), let view = nodes[index].machine?.record.view else {
            return
        }
        if chance(isQuiet ? 5 : 15) { nodesToRemove = [] }
        if !isQuiet, chance(15), let other = nodes.randomElement(using: &random) { nodesToRemove = [other.name] }
        if isQuiet { nodesToRemove = [] }
        let next = randomView(after: view)
        try handle(.desired(next), by: index)
    }

    private mutating func randomView(after view: View) -> View? {
        var next = view
        next.number += 1
        for node in nodes {
            let isWanted = !nodesToRemove.contains(node.name) && (node.isUp || chance(50))
            let position = next.members.firstIndex { $0.id.name == node.name }
            if let position {
                if !isWanted {
                    next.members.remove(at: position)
                } else if node.isUp, isQuiet || chance(90) {
                    next.members[position] = node.member
                }
            } else if isWanted, node.isUp, !node.isDraining {
                next.members.append(node.member)
            }
        }
        next.members.sort { $0.id.name < $1.id.name }
        let eligible = next.members.filter { member in !nodes.contains { $0.name == member.id.name && $0.isDraining } }
        guard !eligible.isEmpty else { return nil }
        guard chooseVoters(&next, of: eligible), chooseReplicas(&next, after: view, of: eligible) else { return nil }
        var same = next
        same.number = view.number
        return same == view ? nil : next
    }

    private mutating func chooseVoters(_ next: inout View, of eligible: [Member]) -> Bool {
        if let voter = next.voters.first(where: { $0.name == soleVoter }),
            eligible.contains(where: { $0.voter == voter })
        {
            next.voters = [voter]
            return true
        }
        let kept = next.voters.filter { voter in eligible.contains { $0.voter == voter } }
        let isEnough = kept.count == next.voters.count && (!isQuiet || kept.count >= (eligible.count + 1) / 2)
        guard !isEnough || isReplacingVoters || !isQuiet && chance(15) else { return true }
        // Excludes new processes that have no view on disk. If one crashed as the only voter, the cluster could never
        // recover.
        var pool = eligible.map(\.voter).filter { voter in
            nodes.contains { $0.name == voter.name && $0.durable.view != nil } || next.voters.contains(voter)
        }
        guard !pool.isEmpty else {
            return next.voters.allSatisfy { voter in next.members.contains { $0.voter == voter } }
        }
        if isReplacingVoters {
            let fresh = pool.filter { voter in
                !next.voters.contains(voter) && !nodes.contains { $0.name == voter.name && $0.dropsDecisions }
            }
            if fresh.isEmpty { return isEnough } else { pool = fresh }
        }
        pool.shuffle(using: &random)
        let greatest = min(Limits.voters, pool.count)
        let count = isQuiet || chance(60) ? greatest : Int.random(in: 1...greatest, using: &random)
        next.voters = pool.prefix(count).sorted()
        return true
    }

    /// Chooses the ledger's primary and secondaries. Every node holds a replica, because this simulation tests only
    /// which node may start tasks.
    private mutating func chooseReplicas(_ next: inout View, after view: View, of eligible: [Member]) -> Bool {
        guard let position = next.ledgers.firstIndex(where: { $0.id == Self.ledger }) else { return false }
        var ledger = next.ledgers[position]
        let before = view.member(ledger.primary.name)
        let after = next.member(ledger.primary.name)
        let serves = before != nil && before?.id == after?.id && after?.replica == ledger.primary
        let drains = nodes.contains { $0.name == ledger.primary.name && $0.isDraining }
        // A wiped disk holds no replica. So that the run can continue, the new replica is listed in the next view
        // without copying.
        if !serves || drains || !isQuiet && chance(20) {
            let candidates = eligible.map(\.replica).filter { ledger.replicas.contains($0) }
            if let primary = candidates.randomElement(using: &random) {
                ledger.secondaries = ledger.replicas.filter { $0 != primary }.sorted()
                ledger.primary = primary
                ledger.term = ledger.term.next
            } else if isHealed {
                return false
            }
        } else {
            let new = eligible.map(\.replica).filter { replica in !ledger.replicas.contains { $0.name == replica.name }
            }
            let isFresh: (StoreHolder) -> Bool = { replica in
                !eligible.contains { $0.id.name == replica.name && $0.replica != replica }
            }
            ledger.secondaries = (ledger.secondaries.filter(isFresh) + new).sorted()
        }
        next.ledgers[position] = ledger
        return true
    }
}
