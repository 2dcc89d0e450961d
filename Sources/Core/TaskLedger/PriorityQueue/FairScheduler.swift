import ApusPrimitives

/// Whose turn it is, of several that share something by weights: start-time fair queueing (Goyal, Vin, Cheng, 1996) with
/// tasks of one size. With equal weights that is round robin, which is what deficit round robin comes to when all tasks cost
/// the same; with others the starts are spread more evenly than in rounds.
///
/// Each has a *turn*, a virtual time; the least comes next, and its turn moves on by its cost. Who enters comes after
/// all that are there and wait for this round: so who comes and goes gains nothing by it, and nothing needs to be kept of
/// those that are gone. Of equal turns, who has waited for longer.
///
/// Those who take tasks take different types of them. So each type has a clock of its own, and what counts is how far a turn is
/// ahead of it. Whoever takes of several types moves their clocks on together. What he cannot take is not held back by it.
///
/// It also knows who has the oldest task, which decides between priorities.
struct FairScheduler: Sendable {
    /// Of a task: when it was enqueued, and its id.
    struct Age: Comparable, Sendable {
        var enqueuedAt: Instant
        var id: TaskID

        init(_ item: ReadyQueue.Item) {
            enqueuedAt = item.enqueuedAt
            id = item.id
        }

        static func < (a: Age, b: Age) -> Bool { (a.enqueuedAt, a.id) < (b.enqueuedAt, b.id) }
    }

    /// When it is somebody's turn, by the clock of a type; or how far that is ahead of the clock.
    struct Turn: Comparable, Sendable {
        var at: Int64
        var order: Int64

        static func < (a: Turn, b: Turn) -> Bool { (a.at, a.order) < (b.at, b.order) }
    }

    /// Those who have tasks of one type.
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
            // Whoever chooses among few may take it before its turn: that is not held against it.
            turns.set(cell, to: Turn(at: min(turn.at, now) + cost, order: order))
        }

        mutating func refundTurn(_ cell: Int, cost: Int64, order: Int64) {
            guard let turn = turns.key(of: cell) else { return }
            turns.set(cell, to: Turn(at: turn.at - cost, order: order))
        }
    }

    private var schedules: [ReadyQueue.Kind: TypeSchedule] = [:]  // Bound: types of ready tasks.
    private var lastOrder: Int64 = 0
    private var firstOrder: Int64 = 0

    /// Types of which somebody has a task.
    var kinds: [ReadyQueue.Kind] { Array(schedules.keys) }

    func nextCell(of kinds: [ReadyQueue.Kind]) -> Int? {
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

    /// Nil: it has no task of them.
    func turn(of cell: Int, among kinds: [ReadyQueue.Kind]) -> Turn? {
        var best: Turn?
        for kind in kinds {
            guard let schedule = schedules[kind], let turn = schedule.turns.key(of: cell).map(schedule.relativeTurn)
            else { continue }
            best = min(best ?? turn, turn)
        }
        return best
    }

    func oldest(of kinds: [ReadyQueue.Kind]) -> Age? {
        var oldest: Age?
        for kind in kinds {
            if let age = schedules[kind]?.ages.minimumKey { oldest = min(oldest ?? age, age) }
        }
        return oldest
    }

    func oldest(of kinds: [ReadyQueue.Kind], at cell: Int) -> Age? {
        kinds.compactMap { schedules[$0]?.ages.key(of: cell) }.min()
    }

    /// The oldest task that it has of a type; nil: it has none.
    mutating func updateCell(_ cell: Int, oldest: Age?, of kind: ReadyQueue.Kind, cost: Int64) {
        if let oldest {
            lastOrder += 1
            schedules[kind, default: TypeSchedule()].updateCell(cell, oldest: oldest, cost: cost, order: lastOrder)
        } else {
            schedules[kind]?.remove(cell)
            if schedules[kind]?.turns.isEmpty == true { schedules[kind] = nil }
        }
    }

    /// One of its tasks was taken by somebody who takes these types.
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

    /// One that was taken has come back: it is its turn again, before others of that time.
    mutating func refundTurn(_ cell: Int, cost: Int64, of kind: ReadyQueue.Kind) {
        firstOrder -= 1
        schedules[kind]?.refundTurn(cell, cost: cost, order: firstOrder)
    }
}
