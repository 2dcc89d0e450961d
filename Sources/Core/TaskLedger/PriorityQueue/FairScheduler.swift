import ApusPrimitives

/// A weighted fair scheduler for participants such as queues or fairness keys, each identified by a cell index.
///
/// The algorithm is start-time fair queueing (Goyal, Vin and Cheng, 1996) with tasks of equal size. With equal weights
/// it is round robin, as is deficit round robin for equal task costs. With unequal weights it spreads the starts more
/// evenly than rounds would.
///
/// Each participant has a *turn*, a virtual time. The participant with the smallest turn is next, and its turn then
/// advances by its cost. Ties go to the participant that has waited longest. A new participant comes after all that are
/// waiting in the current round, so leaving and rejoining gains nothing, and no state is kept for absent participants.
///
/// Consumers accept different task types, so each type has its own virtual clock, and turns are compared by their
/// distance from that clock. A consumer advances the clocks of all types that it accepts, and does not affect other
/// types.
///
/// The scheduler also tracks each participant's oldest task, which decides between priorities.
struct FairScheduler: Sendable {
    /// Orders tasks by enqueue time, then by ID.
    struct Age: Comparable, Sendable {
        var enqueuedAt: Instant
        var id: TaskID

        init(_ item: ReadyQueue.Item) {
            enqueuedAt = item.enqueuedAt
            id = item.id
        }

        static func < (a: Age, b: Age) -> Bool { (a.enqueuedAt, a.id) < (b.enqueuedAt, b.id) }
    }

    /// A participant's virtual time, either on a type's clock or relative to that clock.
    struct Turn: Comparable, Sendable {
        var at: Int64
        var order: Int64

        static func < (a: Turn, b: Turn) -> Bool { (a.at, a.order) < (b.at, b.order) }
    }

    /// The virtual clock of one task type, and the participants that have tasks of that type.
    private struct TypeSchedule: Sendable {
        var now: Int64 = 0
        var turns = IndexedHeap<Turn>()
        var ages = IndexedHeap<Age>()

        func relativeTurn(_ turn: Turn) -> Turn { Turn(at: turn.at - now, order: turn.order) }

        mutating func updateCell(_ cell: Int, oldest: Age, cost: Int64, order: Int64) {
            if turns.key(of: cell) == nil { turns.set(cell, to: Turn(at: now + cost, order: order)) }
            ages.set(cell, to: oldest)
        }

        mutating func remove(_ cell: Int) {
            turns.remove(cell)
            ages.remove(cell)
        }

        mutating func chargeTurn(_ cell: Int, cost: Int64, after time: Int64, order: Int64) {
            now += max(0, time)
            guard let turn = turns.key(of: cell) else { return }
            // A consumer with a narrow filter may take a task before its turn. The participant is not penalized for
            // that.
            turns.set(cell, to: Turn(at: min(turn.at, now) + cost, order: order))
        }

        mutating func refundTurn(_ cell: Int, cost: Int64, order: Int64) {
            guard let turn = turns.key(of: cell) else { return }
            turns.set(cell, to: Turn(at: turn.at - cost, order: order))
        }
    }

    private var schedules: [ReadyQueue.Kind: TypeSchedule] = [:]  // Bound: one entry per type with ready tasks.
    private var lastOrder: Int64 = 0
    private var firstOrder: Int64 = 0

    /// The types of which any participant has a task.
    var kinds: [ReadyQueue.Kind] { Array(schedules.keys) }

    func nextCellToServe(forKinds kinds: [ReadyQueue.Kind]) -> Int? {
        var best: (turn: Turn, cell: Int)?
        for kind in kinds {
            guard let schedule = schedules[kind], let least = schedule.turns.minimumKey, let cell = schedule.turns.first
            else {
                continue
            }
            let turn = schedule.relativeTurn(least)
            if best.map({ turn < $0.turn }) ?? true { best = (turn, cell) }
        }
        return best?.cell
    }

    /// Returns the participant's earliest relative turn among these types, or nil if it has no task of them.
    func earliestTurn(ofCell cell: Int, among kinds: [ReadyQueue.Kind]) -> Turn? {
        var best: Turn?
        for kind in kinds {
            guard let schedule = schedules[kind], let turn = schedule.turns.key(of: cell).map(schedule.relativeTurn)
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

    func oldestTaskAge(forKinds kinds: [ReadyQueue.Kind], inCell cell: Int) -> Age? {
        kinds.compactMap { schedules[$0]?.ages.key(of: cell) }.min()
    }

    /// Sets the participant's oldest task of a type. Nil removes the participant from that type's schedule.
    mutating func updateCell(_ cell: Int, oldest: Age?, of kind: ReadyQueue.Kind, cost: Int64) {
        if let oldest {
            lastOrder += 1
            schedules[kind, default: TypeSchedule()].updateCell(cell, oldest: oldest, cost: cost, order: lastOrder)
        } else {
            schedules[kind]?.remove(cell)
            if schedules[kind]?.turns.isEmpty == true { schedules[kind] = nil }
        }
    }

    /// Advances a participant's turn after a consumer that accepts `kinds` has taken one of its tasks.
    mutating func chargeTurn(_ cell: Int, cost: Int64, among kinds: [ReadyQueue.Kind]) {
        var time = Int64.max
        for kind in kinds {
            time = min(
                time,
                schedules[kind].flatMap { schedule in schedule.turns.minimumKey.map { $0.at - schedule.now } } ?? .max)
        }
        guard time < .max else { return }
        lastOrder += 1
        for kind in kinds { schedules[kind]?.chargeTurn(cell, cost: cost, after: time, order: lastOrder) }
    }

    /// Restores a participant's turn after a task was put back, ahead of other participants with the same virtual time.
    mutating func refundTurn(_ cell: Int, cost: Int64, of kind: ReadyQueue.Kind) {
        firstOrder -= 1
        schedules[kind]?.refundTurn(cell, cost: cost, order: firstOrder)
    }
}
