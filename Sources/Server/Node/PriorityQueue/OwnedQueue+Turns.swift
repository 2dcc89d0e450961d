import ApusEventLoop
import ApusPrimitives
import ApusTaskLedger
import ApusViews

/// Processes the consequences of events at the end of an event loop turn, in two phases.
///
/// 1. *Decide:* collects the outcomes of local slots and leases ready tasks. Inline tasks run immediately and trigger
///    another decide phase.
/// 2. *Dispatch:* sends new entries to the journal and the secondaries, and performs the effects of committed
///    entries.
///
/// An inline task is therefore accepted, leased and finished in one journal record. Of the acknowledgements from the
/// disk and the secondaries, only the last one causes work.
extension OwnedQueue {
    /// Schedules a pass that leases and starts ready tasks (the decide phase) at the end of the current event loop
    /// turn. Call this after any state change.
    func scheduleTurn() {
        guard !isDecisionDue, !isStopped else { return }
        isDecisionDue = true
        node.scheduler.execute(in: .decide) { [self] in runDecidePhase() }
    }

    /// Schedules the dispatch phase, which sends new ledger entries and performs the effects of committed ones, if
    /// there is any such work. Called after an acknowledgement from the disk or a secondary.
    func scheduleDispatchIfWorkIsPending() {
        if !effects.isEmpty || owner.hasPendingWork { scheduleDispatchPhase() }
    }

    /// Writes the entries that `CommitDelay` holds back at the end of this turn.
    func commitDelayedEntries() { if workers.commitDelay.end() { scheduleDispatchPhase() } }

    private func runDecidePhase() {
        guard !isStopped else { return }
        let slots = node.slots
        // Collect the outcomes of finished attempts before leasing new tasks, so that the outcomes and the new leases
        // are written in one journal record.
        slots.onLoop { $0.reportStartsAndOutcomes() }
        isDecisionDue = false
        // Recheck whether this node may start tasks. Its permit (the voters' time-limited permission) may have expired
        // since `PermitManager` last reported a change.
        pauseOrResumeTaskStarts()
        batches.acceptNextPart(on: self)
        if owner.isRecovering { owner.continueRecoveryScan(at: node.now) }
        parents.pollRemoteParentTasks(on: self)
        parents.keepResultsOfParentTasks(on: self)
        advanceWorkflows()
        parents.lookUpSignalsOfRetriedTasks(on: self)
        if owner.hasPendingCallbacks { owner.createPendingWebhookTasks(at: node.now) }
        owner.setFreeSlots(slots.onLoop { $0.freeSlots })
        if owner.usesKeyLimits { advanceKeyLimits() }
        sendCreditRequests(startCapacity: startCapacity)
        var starts: [OwnerEffect] = []
        owner.startReadyTasks(at: node.now, timestamp: node.timestamp, into: &starts)
        for case .start(let assignment) in starts
        where !assignment.spec.hasUsablePayload || !node.attempts.runsInline(assignment.spec) {
            // This task does not run inline and might crash the process. Run the dispatch phase now, which sends the
            // task's lease to the secondaries before starting the task.
            effects += starts
            return runDispatchPhase()
        }
        if !starts.isEmpty { perform(starts) }
        workers.notifier.wakeIdleLocalWorkers(on: self)
        scheduleDispatchPhase()
    }

    private func scheduleDispatchPhase() {
        guard !isDispatchDue else { return }
        isDispatchDue = true
        node.scheduler.execute(in: .dispatch) { [self] in if isDispatchDue { runDispatchPhase() } }
    }

    private func runDispatchPhase() {
        isDispatchDue = false
        guard !isStopped else { return }
        node.meters.onLoop.turns += 1
        if owner.readyCount > 0 { pauseOrResumeTaskStarts() }
        thieves.grantTasksToWaitingThieves(on: self)
        workers.notifyWorkers(on: self)
        // Request more credits (permissions to start one task of a rate-limited or concurrency-limited queue), because
        // the tasks that just started may have used up a queue's credits.
        sendCreditRequests(startCapacity: startCapacity)
        if owner.usesKeyLimits { keyCredits.sendMessages(on: self) }
        let ready = owner.readyCount
        flushNewEntries(includingFullCopies: true)
        // Performing effects can append new entries. In a ledger without secondaries, those entries can commit
        // immediately and produce further effects, so repeat until none remain.
        while !effects.isEmpty {
            perform(exchange(&effects, with: []))
            if owner.hasPendingWork { flushNewEntries(includingFullCopies: false) }
        }
        if owner.usesKeyClaims {
            claims.sendRequests(on: self)
            reservations.checkKeyHolders(on: self)
        }
        setAlarmForNextDeadline()
        // Schedule another turn if work remains. For example, a finished task may have unblocked tasks that depend on
        // it.
        if owner.readyCount > ready || hasMoreToDecide { scheduleTurn() }
        node.slots.onLoop { $0.reportAttemptsAndStealWork() }
        maintenance.shortenIntervalIfBusy(on: self)
    }

    /// The number of tasks that could start now: in local slots, on peers that want to steal work, and on workers.
    private var startCapacity: Int { owner.freeSlots + thieves.wanted + workers.notifier.wanted }

    var hasMoreToDecide: Bool {
        owner.hasDueParentPolls(at: node.now) || owner.hasDirtyWorkflows || owner.hasPendingCallbacks
            || !batches.isEmpty || owner.hasResultsToKeep(at: node.now)
            || owner.hasSignalLookups || owner.isRecovering || owner.hasMoreToCopy || owner.hasKeyLimitWork
    }

    /// Sends new entries to the journal and the secondaries in parallel, and collects the effects of committed
    /// entries.
    private func flushNewEntries(includingFullCopies: Bool) {
        if !workers.commitDelay.shouldHoldEntries(on: self) {
            writePendingRecordsToJournal()
            owner.flushToReplicas(
                isLinked: { node.links.isLinked($0) }, includingFullCopyChunk: includingFullCopies, into: &effects)
        }
        owner.applyCommittedActions(into: &effects)
        for ledger in node.history.onLoop({ $0.ledgersWithUncommittedEntries }) {
            guard let committed = owner.committedSequence(of: ledger) else { continue }
            node.history.onLoop { $0.applyCommittedEntries(of: ledger, upTo: committed) }
        }
    }

    /// Writes the owner's new records to the journal. Must be called before any other component writes records for the
    /// same ledgers.
    func writePendingRecordsToJournal() {
        workers.commitDelay.end()
        let records = takeUnwrittenRecords()
        if !records.isEmpty { node.ledgerWriter.onLoop { $0.write(records) } }
        let marks = owner.awaitingDurability
        guard !marks.isEmpty, marks != durabilityMarks else { return }
        durabilityMarks = marks
        let markDurable = node.scheduler.bind { [self] in
            owner.markDurable(marks)
            scheduleDispatchIfWorkIsPending()
        }
        node.ledgerWriter.onLoop { $0.whenDurable(markDurable) }
    }

    private func setAlarmForNextDeadline() {
        guard let due = owner.nextTimerDeadline else { return }
        alarm.set(for: due, after: due - node.now) { [self] in
            owner.fireDueTimers(at: node.now, timestamp: node.timestamp)
            scheduleTurn()
        }
    }

    /// Removes and returns the journal records that `owner` has produced, and counts their events for the metrics and
    /// the history.
    private func takeUnwrittenRecords() -> [JournalRecord] {
        let records = owner.takeUnwrittenJournalRecords()
        for record in records {
            node.meters.onLoop.tasks.countTaskEvents(
                in: CollectionOfOne(record), at: node.now, timestamp: node.timestamp
            ) { owner.task($0) }
            let events = exchange(&node.meters.onLoop.tasks.historyEvents, with: [])
            node.history.bufferUntilCommitted(record, events: events) { owner.task($0) }
        }
        node.meters.onLoop.errors.recordFailures(in: records) { owner.task($0) }
        return records
    }
}
