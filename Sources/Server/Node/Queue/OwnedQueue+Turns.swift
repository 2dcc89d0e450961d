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
    func turn() {
        guard !isDecisionDue, !isStopped else { return }
        isDecisionDue = true
        node.scheduler.execute(in: .decide) { [self] in onLoop { $0.decide() } }
    }

    /// The disk or a backup holds more than before.
    func acknowledged() {
        if !effects.isEmpty || owner.hasSomethingToTell { tellSoon() }
    }

    private func decide() {
        guard !isStopped else { return }
        let slots = node.colleagues.slots
        // Outcomes come first: they share a record with the leases that follow them.
        slots.onLoop { $0.tellOwners() }
        isDecisionDue = false
        // The permit may have ended since somebody was last told.
        lookAtStanding()
        acceptMore()
        if owner.isPassing { owner.pass(at: node.now) }
        askParents()
        advanceWorkflows()
        resolveSignals()
        if owner.owesCallbacks { owner.callBack(at: node.now) }
        owner.slotsFree(slots.onLoop { $0.freeSlots })
        claimCredits(for: room)
        var starts: [OwnerEffect] = []
        owner.startReady(at: node.now, timestamp: node.timestamp, into: &starts)
        for case .start(let assignment) in starts where !slots.isBrief(assignment.spec) {
            // Its lease is on its way to the backups before it begins: it may end this process.
            effects += starts
            return tell()
        }
        if !starts.isEmpty { carryOut(starts) }
        tellSoon()
    }

    private func tellSoon() {
        guard !isTellingDue else { return }
        isTellingDue = true
        node.scheduler.execute(in: .tell) { [self] in onLoop { if $0.isTellingDue { $0.tell() } } }
    }

    private func tell() {
        isTellingDue = false
        guard !isStopped else { return }
        node.meters.onLoop.turns += 1
        if owner.readyCount > 0 { lookAtStanding() }
        serveThieves()
        callWorkers()
        // What has just started may have used the last credit of its queue.
        claimCredits(for: room)
        let ready = owner.readyCount
        passOn(copies: true)
        // Commits without backups, and what they led to, are seen at once.
        while !effects.isEmpty {
            carryOut(exchange(&effects, with: []))
            if owner.hasSomethingToTell { passOn(copies: false) }
        }
        setAlarm()
        // What has ended may have been waited for here.
        if owner.readyCount > ready || hasMoreToDecide { turn() }
        node.colleagues.slots.onLoop { $0.turn() }
        hastenUpkeep()
    }

    /// Tasks that could start now, here or elsewhere.
    private var room: Int { owner.freeSlots + parking.wanted + desks.wanted }

    var hasMoreToDecide: Bool {
        owner.hasQuestions(at: node.now) || owner.hasStirredWorkflows || owner.owesCallbacks || !batches.isEmpty
            || owner.hasSignalLookups || owner.isPassing || owner.hasMoreToCopy
    }

    /// The disk and the backups work at the same time.
    private func passOn(copies: Bool) {
        writeDown()
        owner.flush(isLinked: { node.isLinked($0) }, copies: copies, into: &effects)
        owner.collect(into: &effects)
        node.past.commit { owner.copy(of: $0)?.committed }
    }

    /// Hands what is new to the journal. Before anybody else may write about the same ledgers.
    func writeDown() {
        let records = takeUnwritten()
        if !records.isEmpty { node.ledgers.write(records) }
        let marks = owner.awaitingDurability
        guard !marks.isEmpty, marks != marked else { return }
        marked = marks
        node.ledgers.whenDurable { [self] in
            onLoop {
                $0.owner.madeDurable(marks)
                $0.acknowledged()
            }
        }
    }

    private func serveThieves() {
        var unserved: [ParkingLot.Request] = []
        while let (request, limit) = parking.next(ready: owner.readyCount, at: node.now) {
            // Only a member's lease is revoked when it dies. A thief that is about to be one waits; it asked only once.
            guard let member = view?.member(request.thief) else {
                parking.remove(request.thief)
                unserved.append(request)
                continue
            }
            // One that has not said what it serves is of a version that tells nobody: it has what all have.
            let types = node.taskTypes(of: request.thief) ?? ownTypes
            let count = owner.grant(
                to: request.thief, slots: Int(member.profile.slots), limit: limit,
                minimumPriority: Priority(Int(request.minimumPriority)) ?? .low, bytes: Limits.grantBytes, at: node.now,
                timestamp: node.timestamp, queues: node.queues(of: request.thief), serves: types.contains)
            parking.served(count, left: owner.readyCount)
            if count == 0 {
                // What is ready is not for this thief; its request waits for what comes.
                parking.remove(request.thief)
                unserved.append(request)
            }
        }
        for request in unserved { parking.putBack(request) }
    }

    private func setAlarm() {
        guard let due = owner.nextAlarm else { return }
        alarm.set(for: due, after: due - node.now) { [self] in
            onLoop {
                $0.owner.wake(at: $0.node.now, timestamp: $0.node.timestamp)
                $0.turn()
            }
        }
    }
}
