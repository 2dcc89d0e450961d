import ApusPrimitives

@testable import ApusTaskLedger

/// Drives the state machines in the way that a real node's actors do.
extension LedgerSimulation {
    // MARK: Periodic work

    func tick(_ node: Int) {
        schedule(.tick(node), after: .milliseconds(20))
        guard nodes[node].isUp else { return }
        nodes[node].owner.fireDueTimers(at: now, timestamp: timestamp)
        sendOutcomeReports(node)
        offerUnlistedReplicas(node)
        maybeSendStealRequest(node)
        if !isHealing, chance(10) { changeRandomTask(node) }
        runTurn(node)
    }

    func performMaintenance(_ node: Int) {
        schedule(.maintenance(node), after: .milliseconds(100))
        guard nodes[node].isUp, let view = nodes[node].view else { return }
        let candidates = nodes.indices.map { ($0 + node) % nodes.count }.filter { other in
            nodes[other].isUp && !nodes[other].isSuspected && !nodes[other].isDraining
                && view.members[nodes[other].id] == nodes[other].store
        }.map { nodes[$0].replica }
        let linked = linkedNames(node)
        nodes[node].owner.performMaintenance(
            replicaCandidates: candidates, targetCopyCount: settings.copies, at: now, isLinked: linked.contains,
            into: &nodes[node].effects)
        for (holder, attempts) in nodes[node].owner.unverifiedLeasesByHolder() {
            if holder == nodes[node].id {
                let verification = nodes[node].holder.confirmHeldAndRejectMissing(attempts)
                nodes[node].owner.applyLeaseVerification(
                    confirmed: verification.held, notHeld: verification.missing, timestamp: timestamp)
            } else if let other = index(of: holder.name), nodes[other].id == holder {
                send(.verifyLeases(attempts), from: node, to: other)
            }
        }
        maybeStartSnapshot(node)
        runTurn(node)
    }

    // MARK: Journal

    /// Writes the owner's new records to the journal, and notifies the owner once they are durable.
    func flushJournal(_ node: Int) {
        let records = nodes[node].owner.takeUnwrittenJournalRecords()
        write(records, at: node)
        let marks = nodes[node].owner.awaitingDurability
        guard !marks.isEmpty, marks != nodes[node].lastDurabilityMarks else { return }
        nodes[node].lastDurabilityMarks = marks
        whenDurable(node) { [self] in nodes[node].owner.markDurable(marks) }
    }

    func write(_ records: [JournalRecord], at node: Int) {
        for case .dropped(let id) in records { nodes[node].journal.snapshot?.discardProgress(ofDroppedLedger: id) }
        nodes[node].journal.write(records)
    }

    private func whenDurable(_ node: Int, _ done: @escaping () -> Void) {
        nodes[node].journal.whenDurable(done)
        let delay = chance(90) ? randomMilliseconds(0...3) : randomMilliseconds(3...80)
        schedule(.synced(node, process: nodes[node].process, upTo: nodes[node].journal.endPosition), after: delay)
    }

    private func dropReplica(_ id: LedgerID, at node: Int) {
        nodes[node].offers.remove(id)
        if nodes[node].replicas.removeValue(forKey: id) != nil { write([.dropped(id)], at: node) }
    }

    private func maybeStartSnapshot(_ node: Int) {
        if nodes[node].journal.snapshot == nil {
            guard chance(30), !nodes[node].replicas.values.contains(where: \.isReceiving) else { return }
            flushJournal(node)
            nodes[node].journal.beginSnapshot()
            continueSnapshot(node)
        }
    }

    private func continueSnapshot(_ node: Int) {
        guard nodes[node].isUp, nodes[node].journal.snapshot != nil else { return }
        flushJournal(node)
        let ledgers = (nodes[node].owner.ownedLedgers + nodes[node].replicas.keys).sorted()
        let part = nodes[node].journal.snapshot?.nextRecords(
            ledgers: ledgers, within: Bound(bytes: 3 * settings.payload)
        ) {
            nodes[node].copy(of: $0)
        }
        if let part {
            write(part, at: node)
            whenDurable(node) { [self] in continueSnapshot(node) }
        } else {
            nodes[node].journal.endSnapshot()
            whenDurable(node) {}
        }
    }

    private func linkedNames(_ node: Int) -> Set<NodeName> {
        Set(nodes.indices.filter { isLinked(node, $0) }.map { nodes[$0].name })
    }

    private func sendOutcomeReports(_ node: Int) {
        guard let view = nodes[node].view else { return }
        for report in nodes[node].holder.unsettledReports {
            guard let ledger = view.ledger(report.attempt.ledger) else {
                nodes[node].holder.removeSettledReports([report.attempt])
                continue
            }
            if ledger.primary.name == nodes[node].name {
                nodes[node].owner.receive(
                    report, from: nodes[node].id, at: now, timestamp: timestamp, into: &nodes[node].effects)
            } else if let primary = index(of: ledger.primary.name) {
                send(.report([report]), from: node, to: primary)
            }
        }
    }

    private func offerUnlistedReplicas(_ node: Int) {
        guard let view = nodes[node].view else { return }
        for id in nodes[node].offers.sorted() {
            if view.ledger(id) == nil, id.rawValue < view.nextLedger { dropReplica(id, at: node) }
            guard let ledger = view.ledger(id), let replica = nodes[node].replicas[id],
                let primary = index(of: ledger.primary.name), primary != node
            else { continue }
            if ledger.replicas.contains(nodes[node].replica) {
                nodes[node].offers.remove(id)
            } else {
                send(
                    .offer(OfferRequest(ledger: id, tail: replica.uncommittedEntries(after: 0).entries)), from: node,
                    to: primary)
            }
        }
    }

    private func maybeSendStealRequest(_ node: Int) {
        guard chance(40), let view = nodes[node].view, view.members[nodes[node].id] != nil, !nodes[node].isDraining,
            nodes[node].holder.freeSlots > 0, nodes[node].owner.readyCount == 0
        else { return }
        let victim = Int.random(in: nodes.indices, using: &random)
        let request = StealRequest(wanted: nodes[node].holder.freeSlots, minimumPriority: .low)
        send(.steal(request), from: node, to: victim)
    }

    // MARK: Clients

    func submitRandomTasks() {
        guard !isHealing else { return }
        let delay = randomMilliseconds(20...200)
        schedule(.submit, after: delay)
        let node = Int.random(in: nodes.indices, using: &random)
        guard nodes[node].isUp else { return }
        let specs = (0..<Int.random(in: 1...3, using: &random)).map { _ in randomSpec() }
        lastRequest += 1
        do throws(OwnerRejection) {
            let ids = try nodes[node].owner.submit(
                specs, requestID: lastRequest, at: now, microsecondsSinceEpoch: UInt64(now.nanoseconds / 1000))
            oracle.requests[lastRequest] = ids
            for id in ids {
                oracle.ledgerOf[id] = nodes[node].owner.task(id).flatMap { _ in nodes[node].owner.ledger(containing: id)
                }
            }
            log("\(nodes[node].name) takes \(ids)")
        } catch {
            log("\(nodes[node].name) refuses: \(error)")
        }
        runTurn(node)
    }

    private func randomSpec() -> TaskSpec {
        TaskSpec(
            type: "t", payload: Array(repeating: 0, count: settings.payload),
            priority: Priority(.random(in: 1...10, using: &random)) ?? .normal,
            retry: RetryPolicy(maxRetries: UInt16.random(in: 0...3, using: &random), base: 50),
            delay: chance(15) ? UInt64.random(in: 1...500, using: &random) : 0,
            expiry: chance(10) ? UInt64.random(in: 100...2000, using: &random) : nil,
            delivery: chance(25) ? .atMostOnce : .atLeastOnce)
    }

    func cancelRandomTask() {
        guard !isHealing else { return }
        let delay = randomMilliseconds(100...400)
        schedule(.cancel, after: delay)
        guard let id = oracle.ledgerOf.keys.sorted().suffix(12).randomElement(using: &random) else { return }
        for node in nodes.indices where nodes[node].isUp && nodes[node].owner.task(id) != nil {
            lastRequest += 1
            let decision = nodes[node].owner.cancel(
                id, requestID: lastRequest, timestamp: timestamp, into: &nodes[node].effects)
            log("\(nodes[node].name) is to cancel \(id): \(decision)")
            runTurn(node)
        }
    }

    // MARK: Views

    func install(_ view: SimulatedView, at node: Int) {
        guard nodes[node].view.map({ $0.number < view.number }) ?? true else { return }
        let isListed = view.members[nodes[node].id] == nodes[node].store
        let wasListed = nodes[node].view?.members[nodes[node].id] != nil
        guard isListed || wasListed else { return }
        log("\(nodes[node].name) installs view \(view.number)")
        nodes[node].view = view
        installReplicas(view, at: node)
        let me = nodes[node].replica
        // A real node derives the fencing delay from its views. Here the delay is random, and later views of the same
        // term repeat it.
        let fencedUntil = chance(50) ? now + randomMilliseconds(0...400) : nil
        if isListed {
            for ledger in view.ledgers where nodes[node].owner.term(of: ledger.id) != ledger.term {
                nodes[node].fencingDeadlines[ledger.id] = ledger.term > .first ? fencedUntil : nil
            }
        }
        let roles =
            !isListed
            ? []
            : view.ledgers.filter { $0.primary == me }.map {
                LedgerRole(
                    ledger: $0.id, term: $0.term, secondaries: $0.secondaries, isHome: $0.founder == me,
                    fencedUntil: nodes[node].fencingDeadlines[$0.id])
            }
        var replicas = nodes[node].replicas
        var bases: [LedgerID: LogPosition] = [:]
        _ = nodes[node].owner.install(
            viewNumber: view.number, roles: roles, members: Set(view.members.keys),
            removedHolderDeadline: { _ in fencedUntil }, at: now,
            timestamp: timestamp,
            takeReplica: { id in
                let copy = replicas.removeValue(forKey: id)?.copy ?? LedgerCopy(id: id)
                bases[id] = copy.last
                return copy
            }, into: &nodes[node].effects)
        for role in roles {
            if let base = bases[role.ledger] {
                oracle.bases[LedgerOracle.LedgerTerm(ledger: role.ledger, term: role.term)] = base
            }
        }
        nodes[node].replicas = replicas
        nodes[node].offers.subtract(bases.keys)
        runTurn(node)
        if !isListed { rejoinAsNewGeneration(node) }
    }

    /// Rejoins a node that was removed while alive. The node gets a new generation and keeps its replicas.
    private func rejoinAsNewGeneration(_ node: Int) {
        for ledger in nodes[node].owner.ownedLedgers {
            nodes[node].owner.stepDown(asPrimaryOf: ledger, into: &nodes[node].effects)
        }
        runTurn(node)
        nodes[node].generation = max(nodes[node].generation + 1, UInt64(now.nanoseconds / 1_000_000))
        nodes[node].owner.rejoin(as: nodes[node].id)
        log("\(nodes[node].id) restarts")
        for other in nodes.indices where other != node { breakLink(node, other) }
        var effects: [LeaseEffect] = []
        nodes[node].holder.releaseHeldAssignments(into: &effects)
        runTurn(node)
    }

    private func installReplicas(_ view: SimulatedView, at node: Int) {
        for id in nodes[node].replicas.keys.sorted() {
            guard let ledger = view.ledger(id) else {
                if id.rawValue < view.nextLedger { dropReplica(id, at: node) }
                continue
            }
            var records: [JournalRecord] = []
            nodes[node].replicas[id]?.sealTerms(below: ledger.term, into: &records)
            write(records, at: node)
            let isListed = ledger.replicas.contains(nodes[node].replica)
            if !isListed, !nodes[node].offers.contains(id),
                nodes[node].replicas[id].map({ $0.followedTerm < ledger.term }) ?? false
            {
                dropReplica(id, at: node)
            }
        }
    }

    // MARK: Turns

    /// Runs one event loop turn: starts ready tasks, performs all resulting effects, and checks the invariants.
    func runTurn(_ node: Int) {
        guard nodes[node].isUp else { return }
        let linked = linkedNames(node)
        if nodes[node].owner.isRecovering { nodes[node].owner.continueRecoveryScan(at: now) }
        nodes[node].owner.setFreeSlots(nodes[node].holder.freeSlots)
        nodes[node].owner.startReadyTasks(at: now, timestamp: timestamp, into: &nodes[node].effects)
        repeat {
            flushJournal(node)
            nodes[node].owner.flushToReplicas(isLinked: linked.contains, into: &nodes[node].effects)
            observeCommits(node)
            nodes[node].owner.applyCommittedActions(into: &nodes[node].effects)
            observeCommits(node)
            let batch = nodes[node].effects
            nodes[node].effects = []
            for effect in batch { performEffect(effect, at: node) }
        } while !nodes[node].effects.isEmpty
        checkInvariants(node)
    }

    private func performEffect(_ effect: OwnerEffect, at node: Int) {
        switch effect {
        case .replicate(.append(let request, let holder, let epoch)):
            sendReplicationMessage(.append(request, epoch: epoch), of: request.ledger, to: holder, epoch, at: node)
        case .replicate(.copy(let request, let holder, let epoch)):
            sendReplicationMessage(.copy(request, epoch: epoch), of: request.ledger, to: holder, epoch, at: node)
        case .replicate(.requestPromotion(let ledger, let term, let learner, let view)):
            authority.promotions.insert(.init(ledger: ledger, term: term, replica: learner, view: view))
        case .replicate(.promotionFailed(let ledger, let term, let learner, let view)):
            authority.failedPromotions.insert(.init(ledger: ledger, term: term, replica: learner, view: view))
        case .replicate(.unreachable(let ledger, let term, let secondary, let view)):
            authority.unreachable.insert(.init(ledger: ledger, term: term, replica: secondary, view: view))
        case .accepted(let request):
            nodes[node].adoptions.removeValue(forKey: request)?()
            oracle.accepted.formUnion(oracle.requests.removeValue(forKey: request) ?? [])
        case .unconfirmed(let request):
            nodes[node].adoptions[request] = nil
            oracle.requests[request] = nil
        case .start(let assignment):
            checkFencingDelay(of: assignment, at: node)
            recordViolation(oracle.recordGrant(assignment))
            updateLeaseHolder(node) { [timestamp] in $0.receive([assignment], timestamp: timestamp, into: &$1) }
        case .grant(let assignments, let thief):
            for assignment in assignments {
                checkFencingDelay(of: assignment, at: node)
                recordViolation(oracle.recordGrant(assignment))
            }
            log("\(nodes[node].name) grants \(assignments.map(\.id)) to \(thief)")
            guard let other = index(of: thief.name), nodes[other].id == thief, isLinked(node, other) else {
                nodes[node].owner.markLeasesUnverified(of: assignments.map(\.attempt))
                return
            }
            lastRequest += 1
            nodes[node].grantsInFlight[lastRequest] = (thief.name, assignments.map(\.attempt))
            send(.grant(assignments, request: lastRequest), from: node, to: other)
        case .stop(let attempt, let executor):
            if executor == nodes[node].id {
                updateLeaseHolder(node) { [timestamp] in $0.stopAttempt(attempt, timestamp: timestamp, into: &$1) }
            } else if let other = index(of: executor.name), nodes[other].id == executor {
                send(.stop(attempt), from: node, to: other)
            }
        case .ship, .shardsShipped:
            preconditionFailure("this simulation has no key homes")
        case .settled(let attempts, let executor):
            if executor == nodes[node].id {
                nodes[node].holder.removeSettledReports(attempts)
            } else if let other = index(of: executor.name), nodes[other].id == executor {
                send(.settled(attempts), from: node, to: other)
            }
        case .ended(let record):
            log("\(record.id) is \(record.status)")
            recordViolation(oracle.recordOutcome(record))
            let delay = randomMilliseconds(1...100)
            schedule(
                .outcomeStored(node, process: nodes[node].process, record.id, record.resultToken), after: delay)
        case .deposed(let copy):
            flushJournal(node)
            nodes[node].replicas[copy.id] = Replica(copy)
            nodes[node].offers.insert(copy.id)
        case .cancelWorkflow: preconditionFailure("this simulation submits no nested workflows")
        case .drained(let ledger, let term, let view):
            authority.drained.insert(.init(ledger: ledger, term: term, replica: nodes[node].replica, view: view))
        }
    }

    private func checkFencingDelay(of assignment: Assignment, at node: Int) {
        guard let fencedUntil = nodes[node].fencingDeadlines[assignment.ledger], now < fencedUntil else { return }
        recordViolation(
            "\(assignment.id) of \(assignment.ledger) was started or granted by \(nodes[node].name) during its fencing delay"
        )
    }

    private func sendReplicationMessage(
        _ message: SimulatedMessage, of ledger: LedgerID, to holder: StoreHolder, _ epoch: UInt32, at node: Int
    ) {
        // A request addresses a specific disk, not whichever node now has that name.
        if let other = index(of: holder.name), isLinked(node, other), nodes[other].store == holder.store {
            send(message, from: node, to: other)
        } else {
            schedule(
                .requestFailed(node, process: nodes[node].process, ledger, holder.name, epoch: epoch),
                after: .milliseconds(5))
        }
    }

    // MARK: Executor

    private func updateLeaseHolder(_ node: Int, _ change: (inout LeaseHolder, inout [LeaseEffect]) -> Void) {
        var effects: [LeaseEffect] = []
        change(&nodes[node].holder, &effects)
        for effect in effects {
            switch effect {
            case .run(let assignment): startAttempt(assignment, at: node)
            case .stop(let attempt):
                let delay = randomMilliseconds(1...20)
                schedule(.ended(node, process: nodes[node].process, attempt, .stopped), after: delay)
            case .reportsReady: break
            }
        }
    }

    private func startAttempt(_ assignment: Assignment, at node: Int) {
        log("\(nodes[node].name) runs \(assignment.id) \(assignment.token)")
        checkAttemptStart(assignment, at: node)
        let ledger = nodes[node].view?.ledger(assignment.ledger)
        if let primary = ledger.flatMap({ index(of: $0.primary.name) }), primary != node {
            send(.started([assignment.attempt]), from: node, to: primary)
        }
        let outcome: AttemptOutcome =
            chance(75)
            ? .completed(.inline(Array("\(assignment.token)".utf8)))
            : .failed(TaskFailure(type: "e", message: "\(assignment.token)", isRetryable: chance(80)))
        let delay = randomMilliseconds(chance(80) ? 1...60 : 60...700)
        schedule(
            .ended(node, process: nodes[node].process, assignment.attempt, outcome),
            after: delay)
    }

    func handleAttemptEnd(_ attempt: AttemptID, _ outcome: AttemptOutcome, at node: Int) {
        oracle.running[attempt.id]?.removeAll { $0.node == node && $0.token == attempt.token }
        updateLeaseHolder(node) { [timestamp] in
            $0.finishAttempt(attempt, outcome: outcome, timestamp: timestamp, into: &$1)
        }
        sendOutcomeReports(node)
        runTurn(node)
    }

    // MARK: Messages

    func receive(_ message: SimulatedMessage, at node: Int, from: Int) {
        let sender = nodes[from].id
        switch message {
        case .append(let request, let epoch):
            handleReplicationRequest(request.ledger, epoch, at: node, to: from) { $0.handle(request, into: &$1) }
        case .copy(let request, let epoch):
            handleReplicationRequest(request.ledger, epoch, at: node, to: from) { $0.handle(request, into: &$1) }
        case .reply(let ledger, let reply, let epoch):
            nodes[node].owner.handleReplicaReply(
                reply, of: ledger, fromReplica: sender.name, epoch: epoch, at: now,
                into: &nodes[node].effects)
        case .steal(let request):
            // The owner grants tasks only to members of its view, because it could not locate any other node later.
            guard nodes[node].view?.members[sender] != nil else { break }
            _ = nodes[node].owner.grantTasks(
                to: sender, thiefSlotCount: 4, maxTasks: request.wanted, minimumPriority: request.minimumPriority,
                maxBytes: 64 << 10,
                at: now,
                timestamp: timestamp)
        case .grant(let assignments, let request):
            updateLeaseHolder(node) { [timestamp] in $0.receive(assignments, timestamp: timestamp, into: &$1) }
            send(.granted(request: request), from: node, to: from)
        case .granted(let request):
            nodes[node].grantsInFlight[request] = nil
        case .started(let attempts):
            nodes[node].owner.recordAttemptsStarted(attempts, at: now, timestamp: timestamp)
        case .report(let reports):
            for report in reports {
                nodes[node].owner.receive(
                    report, from: sender, at: now, timestamp: timestamp, into: &nodes[node].effects)
            }
        case .settled(let attempts):
            nodes[node].holder.removeSettledReports(attempts)
        case .stop(let attempt):
            updateLeaseHolder(node) { [timestamp] in $0.stopAttempt(attempt, timestamp: timestamp, into: &$1) }
        case .verifyLeases(let attempts):
            let verification = nodes[node].holder.confirmHeldAndRejectMissing(attempts)
            send(.leasesVerified(verification.held, missing: verification.missing), from: node, to: from)
        case .leasesVerified(let held, let missing):
            nodes[node].owner.applyLeaseVerification(confirmed: held, notHeld: missing, timestamp: timestamp)
        case .offer(let request):
            guard nodes[node].owner.term(of: request.ledger) != nil else { break }
            lastRequest += 1
            nodes[node].adoptions[lastRequest] = { [self] in send(.offered(request.ledger), from: node, to: from) }
            nodes[node].owner.adoptDivergedEntries(
                request.tail, into: request.ledger, requestID: lastRequest, at: now,
                effects: &nodes[node].effects)
        case .offered(let ledger):
            if nodes[node].offers.contains(ledger) { dropReplica(ledger, at: node) }
        }
        runTurn(node)
    }

    private func handleReplicationRequest(
        _ ledger: LedgerID, _ epoch: UInt32, at node: Int, to primary: Int,
        _ handle: (inout Replica, inout [JournalRecord]) -> ReplicaReply
    ) {
        var reply: ReplicaReply
        if let term = nodes[node].owner.term(of: ledger) {
            reply = .sealed(term)
        } else {
            var records: [JournalRecord] = []
            var replica = nodes[node].replicas[ledger] ?? Replica(id: ledger)
            // A newly created replica is also sealed with the term from the node's view. Otherwise an old primary, or
            // the primary of a deleted ledger, could use it in place of a secondary that has moved on.
            if let view = nodes[node].view {
                let term = view.ledger(ledger)?.term ?? (ledger.rawValue < view.nextLedger ? Term(1 << 62) : Term(0))
                replica.sealTerms(below: term, into: &records)
            }
            reply = handle(&replica, &records)
            // The replica now matches the primary, which relies on it, so it must not be offered and dropped.
            if case .held = reply { nodes[node].offers.remove(ledger) }
            nodes[node].replicas[ledger] = replica
            write(records, at: node)
        }
        if case .copying = reply {
            send(.reply(ledger, reply, epoch: epoch), from: node, to: primary)
        } else {
            whenDurable(node) { [self] in send(.reply(ledger, reply, epoch: epoch), from: node, to: primary) }
        }
    }
}
