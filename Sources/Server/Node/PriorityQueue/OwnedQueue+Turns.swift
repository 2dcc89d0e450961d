import ApusEventLoop
import ApusPrimitives
import ApusTaskLedger
import ApusViews
import ApusWorkStealing

/// What follows from events is done at the end of a turn of the loop, in two phases.
///
/// 1. *Decide:* outcomes of own slots are taken, and ready tasks get leases. Brief ones run at once, and lead to another decision.
/// 2. *Tell:* new entries go to the journal and the backups, and what is committed takes effect.
///
/// So a brief task is accepted, leased and ended in one record. Of the answers of disk and backups only the last one causes work.
extension OwnedQueue {
    /// Something has happened.
    func scheduleTurn() {
        guard !isDecisionDue, !isStopped else { return }
        isDecisionDue = true
        node.scheduler.execute(in: .decide) { [self] in onLoop { $0.runDecidePhase() } }
    }

    /// The disk or a backup holds more than before.
    func handleAcknowledgement() {
        if !effects.isEmpty || owner.hasPendingWork { scheduleDispatchPhase() }
    }

    private func runDecidePhase() {
        guard !isStopped else { return }
        let slots = node.components.slots
        // Outcomes come first: they share a record with the leases that follow them.
        slots.onLoop { $0.notifyOwners() }
        isDecisionDue = false
        // The permit may have ended since somebody was last told.
        updateReadiness()
        acceptNextBatchPart()
        if owner.isRecovering { owner.continueRecoveryScan(at: node.now) }
        queryParents()
        advanceWorkflows()
        resolveSignals()
        if owner.hasPendingCallbacks { owner.createPendingDeliveries(at: node.now) }
        owner.setFreeSlots(slots.onLoop { $0.freeSlots })
        claimCredits(for: startCapacity)
        var starts: [OwnerEffect] = []
        owner.startReadyTasks(at: node.now, timestamp: node.timestamp, into: &starts)
        for case .start(let assignment) in starts where !slots.runsInline(assignment.spec) {
            // Its lease is on its way to the backups before it begins: it may end this process.
            effects += starts
            return runDispatchPhase()
        }
        if !starts.isEmpty { perform(starts) }
        scheduleDispatchPhase()
    }

    private func scheduleDispatchPhase() {
        guard !isDispatchDue else { return }
        isDispatchDue = true
        node.scheduler.execute(in: .dispatch) { [self] in onLoop { if $0.isDispatchDue { $0.runDispatchPhase() } } }
    }

    private func runDispatchPhase() {
        isDispatchDue = false
        guard !isStopped else { return }
        node.meters.onLoop.turns += 1
        if owner.readyCount > 0 { updateReadiness() }
        serveThieves()
        notifyWorkers()
        // What has just started may have used the last credit of its queue.
        claimCredits(for: startCapacity)
        let ready = owner.readyCount
        flushEntries(copies: true)
        // Commits without backups, and what they led to, are seen at once.
        while !effects.isEmpty {
            perform(exchange(&effects, with: []))
            if owner.hasPendingWork { flushEntries(copies: false) }
        }
        setAlarm()
        // What has ended may have been waited for here.
        if owner.readyCount > ready || hasMoreToDecide { scheduleTurn() }
        node.components.slots.onLoop { $0.reportAndSteal() }
        speedUpMaintenance()
    }

    /// Tasks that could start now, here or elsewhere.
    private var startCapacity: Int { owner.freeSlots + parking.wanted + waitingWorkerNodes.wanted }

    var hasMoreToDecide: Bool {
        owner.hasDueParentPolls(at: node.now) || owner.hasDirtyWorkflows || owner.hasPendingCallbacks
            || !batches.isEmpty
            || owner.hasSignalLookups || owner.isRecovering || owner.hasMoreToCopy
    }

    /// The disk and the backups work at the same time.
    private func flushEntries(copies: Bool) {
        writeToJournal()
        owner.flush(isLinked: { node.isLinked($0) }, copies: copies, into: &effects)
        owner.applyCommittedActions(into: &effects)
        node.history.commit { owner.copy(of: $0)?.committed }
    }

    /// Hands what is new to the journal. Before anybody else may write about the same ledgers.
    func writeToJournal() {
        let records = takeUnwrittenRecords()
        if !records.isEmpty { node.ledgerWriter.write(records) }
        let marks = owner.awaitingDurability
        guard !marks.isEmpty, marks != durabilityMarks else { return }
        durabilityMarks = marks
        node.ledgerWriter.whenDurable { [self] in
            onLoop {
                $0.owner.markDurable(marks)
                $0.handleAcknowledgement()
            }
        }
    }

    private func serveThieves() {
        var unserved: [StealRequestQueue.Request] = []
        while let (request, limit) = parking.nextRequest(ready: owner.readyCount, at: node.now) {
            // Only a member's lease is revoked when it dies. A thief that is about to be one waits; it asked only once.
            guard let member = view?.member(request.thief) else {
                parking.remove(request.thief)
                unserved.append(request)
                continue
            }
            // One that has not said what it serves is of a version that tells nobody: it has what all have.
            let types = node.taskTypes(of: request.thief) ?? ownTypes
            let count = owner.grantTasks(
                to: request.thief, slots: Int(member.profile.slots), limit: limit,
                minimumPriority: Priority(Int(request.minimumPriority)) ?? .low, bytes: Limits.grantBytes, at: node.now,
                timestamp: node.timestamp, queues: node.queues(of: request.thief), serves: types.contains)
            parking.recordGrant(count, remaining: owner.readyCount)
            if count == 0 {
                // What is ready is not for this thief; its request waits for what comes.
                parking.remove(request.thief)
                unserved.append(request)
            }
        }
        for request in unserved { parking.putBack(request) }
    }

    private func setAlarm() {
        guard let due = owner.nextTimerDeadline else { return }
        alarm.set(for: due, after: due - node.now) { [self] in
            onLoop {
                $0.owner.fireDueTimers(at: $0.node.now, timestamp: $0.node.timestamp)
                $0.scheduleTurn()
            }
        }
    }
}
