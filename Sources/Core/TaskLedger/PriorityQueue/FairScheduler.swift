import ApusPrimitives

/// A weighted fair scheduler for participants such as queues or fairness keys, each identified by an integer index.
///
/// The algorithm is start-time fair queueing (Goyal, Vin and Cheng, 1996) with tasks of equal size. With equal weights
/// it is round robin, like deficit round robin with equal task costs. With unequal weights it spreads the starts more
/// evenly than serving in rounds would.
///
/// Each participant has a *turn*, a virtual time. The participant with the smallest turn is served next, and its turn
/// then advances by its cost. Ties go to the participant that has waited longest. A new participant comes after all
/// that are waiting in the current round, so leaving and rejoining gains nothing, and no state is kept for absent
/// participants.
///
/// Consumers accept different task types, so each type has its own virtual clock, and turns are compared by their
/// distance from that clock. A consumer advances the clocks of all types that it accepts, and does not affect other
/// types.
///
/// The scheduler also tracks each participant's oldest task, whose age `ReadyQueue` uses to choose between priorities.
struct FairScheduler: Sendable {
    /// A sort key that orders tasks by enqueue time, then by ID.
    struct Age: Comparable, Sendable {
        var enqueuedAt: Instant
        var id: TaskID

        init(_ item: ReadyQueue.Item) {
            enqueuedAt = item.enqueuedAt
            id = item.id
        }

        static func < (a: Age, b: Age) -> Bool { (a.enqueuedAt, a.id) < (b.enqueuedAt, b.id) }
    }

    /// A virtual time that determines when a queue or fairness key is served next. Smaller values are served first. The
    /// value is either an absolute time on a task type's virtual clock, or an offset from that clock.
    struct Turn: Comparable, Sendable {
        var at: Int64
        var order: Int64

        static func < (a: Turn, b: Turn) -> Bool { (a.at, a.order) < (b.at, b.order) }
    }

    /// The fair scheduling state of one task type: its virtual clock, and the queues or fairness keys that have ready
    /// tasks of that type.
    private struct TypeSchedule: Sendable {
        var now: Int64 = 0
        var turns = IndexedHeap<Turn>()
        var ages = IndexedHeap<Age>()

        func turnRelativeToClock(_ turn: Turn) -> Turn { Turn(at: turn.at - now, order: turn.order) }

        mutating func upsertParticipant(_ participant: Int, oldestTaskAge: Age, turnCost: Int64, tieBreakOrder: Int64) {
            if turns.key(ofCell: participant) == nil {
                turns.setKey(ofCell: participant, to: Turn(at: now + turnCost, order: tieBreakOrder))
            }
            ages.setKey(ofCell: participant, to: oldestTaskAge)
        }

        mutating func removeParticipant(_ participant: Int) {
            turns.remove(cell: participant)
            ages.remove(cell: participant)
        }

        mutating func chargeTurn(to participant: Int, cost: Int64, advancingClockBy time: Int64, tieBreakOrder: Int64) {
            now += max(0, time)
            guard let turn = turns.key(ofCell: participant) else { return }
            // Add the cost to the current virtual time if the participant was served before its turn was due, so that
            // being served early is no penalty. This happens when a consumer accepts only a few task types.
            turns.setKey(ofCell: participant, to: Turn(at: min(turn.at, now) + cost, order: tieBreakOrder))
        }

        mutating func refundTurn(to participant: Int, cost: Int64, tieBreakOrder: Int64) {
            guard let turn = turns.key(ofCell: participant) else { return }
            turns.setKey(ofCell: participant, to: Turn(at: turn.at - cost, order: tieBreakOrder))
        }
    }

    private var schedules: [ReadyQueue.Kind: TypeSchedule] = [:]  // Bound: one entry per type with ready tasks.
    private var lastOrder: Int64 = 0
    private var firstOrder: Int64 = 0

    /// The task types that have at least one ready task in this scheduler.
    var kinds: [ReadyQueue.Kind] { Array(schedules.keys) }

    func nextParticipantToServe(forKinds kinds: [ReadyQueue.Kind]) -> Int? {
        var best: (turn: Turn, cell: Int)?
        for kind in kinds {
            guard let schedule = schedules[kind], let least = schedule.turns.minimumKey,
                let participant = schedule.turns.first
            else {
                continue
            }
            let turn = schedule.turnRelativeToClock(least)
            if best.map({ turn < $0.turn }) ?? true { best = (turn, participant) }
        }
        return best?.cell
    }

    /// Returns how soon a participant (a queue or fairness key) is due to be served for any of the task types `kinds`.
    /// The result is an offset from that type's virtual clock. Returns nil if the participant has no task of those
    /// types.
    func earliestTurn(ofParticipant participant: Int, among kinds: [ReadyQueue.Kind]) -> Turn? {
        var best: Turn?
        for kind in kinds {
            guard let schedule = schedules[kind],
                let turn = schedule.turns.key(ofCell: participant).map(schedule.turnRelativeToClock)
            else { continue }
            best = min(best ?? turn, turn)
        }
        return best
    }

    func oldestTaskAge(forKinds kinds: [ReadyQueue.Kind]) -> Age? {
        var oldest: Age?
        for kind in kinds {
            if let age = schedules[kind]?.ages.minimumKey { oldest = min(oldest ?? age, age) }
        }
        return oldest
    }

    func oldestTaskAge(forKinds kinds: [ReadyQueue.Kind], ofParticipant participant: Int) -> Age? {
        kinds.compactMap { schedules[$0]?.ages.key(ofCell: participant) }.min()
    }

    /// Records the age of the oldest task of type `kind` in a participant (a queue or fairness key). Pass nil if no
    /// such task remains, which stops scheduling the participant for that type.
    mutating func setOldestTask(ofParticipant participant: Int, to oldest: Age?, kind: ReadyQueue.Kind, turnCost: Int64)
    {
        if let oldest {
            lastOrder += 1
            schedules[kind, default: TypeSchedule()].upsertParticipant(
                participant, oldestTaskAge: oldest, turnCost: turnCost, tieBreakOrder: lastOrder)
        } else {
            schedules[kind]?.removeParticipant(participant)
            if schedules[kind]?.turns.isEmpty == true { schedules[kind] = nil }
        }
    }

    /// Moves a participant (a queue or fairness key) back in the service order by `cost`, after one of its tasks was
    /// taken. `kinds` lists the task types that the task's consumer accepts.
    mutating func chargeTurn(toParticipant participant: Int, cost: Int64, among kinds: [ReadyQueue.Kind]) {
        var time = Int64.max
        for kind in kinds {
            time = min(
                time,
                schedules[kind].flatMap { schedule in schedule.turns.minimumKey.map { $0.at - schedule.now } } ?? .max)
        }
        guard time < .max else { return }
        lastOrder += 1
        for kind in kinds {
            schedules[kind]?.chargeTurn(to: participant, cost: cost, advancingClockBy: time, tieBreakOrder: lastOrder)
        }
    }

    /// Undoes `chargeTurn` for a participant (a queue or fairness key) whose task was put back without starting. The
    /// participant goes ahead of others that have the same virtual time.
    mutating func refundTurn(toParticipant participant: Int, cost: Int64, kind: ReadyQueue.Kind) {
        firstOrder -= 1
        schedules[kind]?.refundTurn(to: participant, cost: cost, tieBreakOrder: firstOrder)
    }
}
