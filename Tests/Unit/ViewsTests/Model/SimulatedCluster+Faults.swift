import ApusPrimitives
import ApusViews

/// Fault injection, simulated gossip, and the final checks.
extension SimulatedCluster {
    mutating func injectRandomFault() throws(Violation) {
        guard let index = nodes.indices.randomElement(using: &random) else { return }
        if isTwoNodeScenario, faultsLeftInBurst > 0 || chance(90) { return try injectTwoNodeFault(index) }
        switch Int.random(in: 0..<(registry.exists ? 15 : 12), using: &random) {
        case 0...2: crashNode(index)
        case 3...5: try restartNode(index, wiped: false)
        case 6: try restartNode(index, wiped: allowsPermanentLoss || flaw == .environment(.wipedVoterVotes))
        case 7:  // Partitions the network.
            for index in nodes.indices { nodes[index].group = Int.random(in: 0...1, using: &random) }
        case 8...9:
            for index in nodes.indices { nodes[index].group = 0 }
        // A process never stops draining.
        case 10: nodes[index].isDraining = nodes[index].isUp
        case 11: addRandomLedgerReport(index)
        default: injectRegistryFault(index)
        }
    }

    /// Injects a fault that is likely to cause a tie between two voters, or ends the current burst of faults.
    private mutating func injectTwoNodeFault(_ index: Int) throws(Violation) {
        if faultsLeftInBurst == 0 {
            faultsLeftInBurst = Int.random(in: 2...8, using: &random)
        } else {
            faultsLeftInBurst -= 1
            if faultsLeftInBurst == 0 {
                for index in nodes.indices {
                    nodes[index].group = 0
                    nodes[index].link.isReachable = true
                    if !nodes[index].isUp { try startNode(index) }
                }
                return
            }
        }
        switch Int.random(in: 0..<8, using: &random) {
        case 0: crashNode(index)
        case 1: for index in nodes.indices where !nodes[index].isUp { try startNode(index) }
        case 2: try restartNode(index, wiped: false)
        case 3...4: for index in nodes.indices { nodes[index].group = index }
        case 5: for index in nodes.indices { nodes[index].group = 0 }
        default: if registry.exists { flushRegistry() }
        }
    }

    private mutating func crashNode(_ index: Int) {
        guard nodes[index].isUp else { return }
        log("\(nodes[index].id) crashes")
        // The write in progress may have completed without being reported.
        if chance(50), let first = nodes[index].writes.first, nodes[index].isWriting {
            nodes[index].durable = first.record
            oracle.recordWrite(upTo: first.ticket, by: nodes[index])
        }
        oracle.recordCrash(nodes[index])
        nodes[index].machine = nil
        for other in nodes.indices where nodes[other].isUp && nodes[other].group == nodes[index].group && chance(70) {
            nodes[other].proofs.insert(nodes[index].id)
        }
    }

    private mutating func restartNode(_ index: Int, wiped: Bool) throws(Violation) {
        crashNode(index)
        if wiped {
            log("\(nodes[index].name) loses its disk")
            nodes[index].durable = VoterRecord(generation: nodes[index].durable.generation)
            if flaw != .environment(.wipedVoterVotes) { nodes[index].disk = freshStore() }
        }
        if wiped || chance(30) { nodes[index].store = freshStore() }
        try startNode(index)
    }

    /// Adds a random report from a primary, for its own view and term: a learner promotion, a failed promotion, an
    /// unreachable secondary or a drained ledger.
    private mutating func addRandomLedgerReport(_ index: Int) {
        let node = nodes[index]
        guard let view = node.machine?.installed, view.member(node.name)?.id == node.id else { return }
        guard
            let ledger = view.ledgers.filter({ $0.primary == view.member(node.name)?.replica })
                .randomElement(using: &random)
        else { return }
        switch Int.random(in: 0..<6, using: &random) {
        case 0...2:
            guard
                let learner = view.members.map(\.replica).filter({ !ledger.replicas.contains($0) })
                    .randomElement(using: &random)
            else { return }
            promotions.append(
                LearnerPromotion(ledger: ledger.id, view: view.number, term: ledger.term, learner: learner))
        case 3:
            if let promotion = promotions.last { failedPromotions.append(promotion) }
        case 4:
            guard let secondary = ledger.secondaries.first else { return }
            unreachableSecondaries.append(
                UnreachableSecondary(ledger: ledger.id, view: view.number, term: ledger.term, secondary: secondary))
        default:
            drained.append(DrainedLedger(ledger: ledger.id, view: view.number, term: ledger.term))
        }
    }

    /// Updates the node's gossip state, runs the planner, and passes the result to the agreement. Every node eventually
    /// sees the reports of all primaries.
    mutating func observeAndPlan(_ index: Int) throws(Violation) {
        if isHealed || nodes[index].observedNodes.isEmpty || chance(50) { refreshObservedNodes(index) }
        let peers = nodes[index].observedNodes.filter { $0.id.name != nodes[index].name }.map { other in
            ViewAgreement.Peer(
                id: other.id, disk: other.profile.disk, address: other.profile.peer,
                isAlive: other.condition == .alive || other.condition == .suspect, hasLocalExitProof: other.isExitProven
            )
        }
        try handle(.peers(peers), by: index)
        if let number = nodes[index].machine?.installed?.number, let other = nodes.indices.randomElement(using: &random)
        {
            queue.add(.viewNumberSeen(number, from: index, to: other), at: now + randomMilliseconds(1...30))
        }
        guard let view = nodes[index].machine?.installed else { return }
        if isHealed { requestMissingReplicas(index, view) }
        var observed = observations(of: index)
        if !isHealed {
            for ledger in view.ledgers {
                for replica in ledger.replicas where chance(30) {
                    observed.positions.append(
                        ReplicaPosition(
                            ledger: ledger.id, replica: replica, term: ledger.term,
                            sequence: UInt64.random(in: 0...3, using: &random), isVerified: chance(50)))
                }
            }
        }
        if isContentious, !isHealed {
            for ledger in view.ledgers where chance(50) {
                guard let secondary = ledger.secondaries.randomElement(using: &random) else { continue }
                observed.unreachableSecondaries.append(
                    UnreachableSecondary(ledger: ledger.id, view: view.number, term: ledger.term, secondary: secondary))
            }
        }
        if let planned = nodes[index].planned, planned.after == view.number, planned.from == observed {
            try handle(.desired(planned.view), by: index)
            return
        }
        var next =
            isHealed || chance(70)
            ? ViewPlanner.surveyedView(after: view, given: observed)
            : ViewPlanner.nextView(after: view, given: observed)
        if let planned = next {
            do throws(ViewError) {
                try planned.validate(after: view)
            } catch {
                throw Violation(seed: seed, message: "the planner breaks a rule: \(error)")
            }
        }
        injectPlannerFlaw(&next, after: view)
        nodes[index].planned = (view.number, observed, next)
        try handle(.desired(next), by: index)
    }

    func observations(of index: Int) -> Observations {
        // Includes reports for earlier views, which the planner must ignore.
        var observed = Observations(nodes: nodes[index].observedNodes)
        observed.promotions = promotions.suffix(20)
        observed.failedPromotions = failedPromotions.suffix(5)
        observed.unreachableSecondaries = unreachableSecondaries.suffix(5)
        observed.drainedLedgers = drained.suffix(5)
        observed.tieMarker = nodes[index].tieBreaker.availableMarker(at: now)
        observed.isTieMarkerLost = nodes[index].tieBreaker.isMarkerLost
        return observed
    }

    private mutating func refreshObservedNodes(_ index: Int) {
        for other in nodes where other.isUp && other.group == nodes[index].group && chance(50) {
            nodes[index].proofs.formUnion(other.proofs)
        }
        nodes[index].observedNodes = nodes.indices.compactMap { other in
            let node = nodes[other]
            // A node that has never started is unknown to gossip.
            guard node.process > 0 else { return nil }
            var condition: ObservedNode.Condition = node.isUp ? .alive : .gone
            if nodes[index].proofs.contains(node.id) {
                return ObservedNode(
                    id: node.id, profile: node.profile, condition: .gone, isDraining: node.isDraining,
                    isExitProven: true)
            }
            if !isHealed, other != index {
                if node.group != nodes[index].group {
                    condition = chance(isTwoNodeScenario ? 10 : 50) ? .suspect : .gone
                }
                if chance(8) { condition = [.suspect, .gone, .left, .alive].randomElement(using: &random) ?? .suspect }
                if chance(5) { return nil }
            }
            return ObservedNode(id: node.id, profile: node.profile, condition: condition, isDraining: node.isDraining)
        }
    }

    /// Requests learner promotions for the node's ledgers that have too few replicas. Called after the faults have
    /// ended.
    private mutating func requestMissingReplicas(_ index: Int, _ view: View) {
        let node = nodes[index]
        guard let machine = node.machine, machine.isConfirmed, view.member(node.id) != nil else { return }
        for ledger in view.ledgers where ledger.primary == view.member(node.id)?.replica {
            let staying = ledger.replicas.count { replica in
                nodes.contains { $0.name == replica.name && $0.store == replica.store && $0.isUp && !$0.isDraining }
            }
            guard staying < Int(view.settings.copies) else { continue }
            guard
                let learner = nodes.first(where: { other in
                    other.isUp && !other.isDraining && view.member(other.id) != nil
                        && !ledger.replicas.contains { $0.name == other.name }
                })
            else { continue }
            let promotion = LearnerPromotion(
                ledger: ledger.id, view: view.number, term: ledger.term,
                learner: StoreHolder(name: learner.name, store: learner.store))
            if !promotions.contains(promotion) { promotions.append(promotion) }
        }
    }

    private mutating func injectPlannerFlaw(_ next: inout View?, after view: View) {
        guard var planned = next else { return }
        for position in planned.ledgers.indices {
            let ledger = planned.ledgers[position]
            guard let before = view.ledger(ledger.id), ledger.term > before.term else { continue }
            if flaw == .environment(.unlistedFailover),
                let blank = planned.members.map(\.replica).first(where: { new in
                    !before.replicas.contains { $0.name == new.name }
                })
            {
                planned.ledgers[position].primary = blank
                planned.ledgers[position].secondaries.removeAll { $0.name == blank.name }
            }
            if flaw == .environment(.resumedTerm), ledger.primary == before.primary {
                planned.ledgers[position].term = before.term
            }
        }
        next = planned
    }

    // MARK: Healing and final checks

    mutating func healAllFaults() throws(Violation) {
        isHealed = true
        healedAt = now
        log("all heals")
        for index in nodes.indices {
            nodes[index].group = 0
            if nodes[index].isDraining { crashNode(index) }
            guard !nodes[index].isUp, !allowsPermanentLoss || chance(70) else { continue }
            try startNode(index)
        }
        healRegistry()
        if chance(20), let index = nodes.indices.randomElement(using: &random) { nodes[index].isDraining = true }
        queue.add(.check, at: now + .milliseconds(200))
    }

    /// Returns whether the cluster has settled: all live nodes are confirmed in the same view, and no voter plans
    /// another view.
    @discardableResult
    mutating func checkSettled(isFinal: Bool) throws(Violation) -> Bool {
        let living = nodes.indices.filter { nodes[$0].isUp }
        let views = living.compactMap { nodes[$0].machine?.installed }
        guard let newest = views.max(by: { $0.number < $1.number }) else {
            oracle.hasNoCluster = true  // The founder never returned.
            return true
        }
        let unsettled = living.first { index in
            nodes[index].machine?.installed != newest || nodes[index].machine?.isConfirmed != true
        }
        let hasPendingChange = living.contains { index in
            newest.voters.contains(nodes[index].voter)
                && ViewPlanner.surveyedView(after: newest, given: accurateObservations(for: index)) != nil
        }
        if unsettled == nil, !hasPendingChange { return true }
        if now - healedAt > .seconds(20), !oracle.isRecovered { try runOperatorRecovery(newest) }
        guard isFinal else { return false }
        throw Violation(
            seed: seed,
            message: unsettled.map { "\(nodes[$0].name) does not settle" } ?? "view \(newest.number) never changes")
    }

    /// Returns the node's observations with the true state of every node.
    private func accurateObservations(for index: Int) -> Observations {
        var observed = observations(of: index)
        observed.nodes = nodes.map {
            ObservedNode(
                id: $0.id, profile: $0.profile, condition: $0.isUp ? .alive : .gone, isDraining: $0.isDraining)
        }
        return observed
    }

    /// Forces a view as an operator would, if the recovery report shows that the cluster cannot recover by itself.
    private mutating func runOperatorRecovery(_ newest: View) throws(Violation) {
        guard let index = nodes.indices.first(where: { nodes[$0].machine?.installed == newest }) else { return }
        let observed = accurateObservations(for: index)
        let report = RecoveryPreview(newest, observed)
        guard report.isNeeded else { return }
        oracle.isRecovered = true
        guard let view = ViewPlanner.recoveryView(after: newest, given: observed, randomSalt: nodes[index].salt) else {
            return
        }
        log("an operator forces \(view.summary)")
        guard Set(view.losses.map(\.ledger)).isSuperset(of: report.lostLedgers.map(\.id)),
            report.keptLedgers.allSatisfy({ view.ledger($0.id) != nil })
        else { throw Violation(seed: seed, message: "a forced view differs from what was reported") }
        oracle.recordForcedView(view, after: newest)
        try handle(.force(view), by: index)
    }
}
