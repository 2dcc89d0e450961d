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
struct Rota: Sendable {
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
    private struct Round: Sendable {
        var now: Int64 = 0
        var turns = CellHeap<Turn>()
        var ages = CellHeap<Age>()

        func ahead(_ turn: Turn) -> Turn { Turn(at: turn.at - now, order: turn.order) }

        mutating func set(_ cell: Int, oldest: Age, cost: Int64, order: Int64) {
            if turns.key(of: cell) == nil { turns.set(cell, to: Turn(at: now + cost, order: order)) }
            ages.set(cell, to: oldest)
        }

        mutating func remove(_ cell: Int) {
            turns.remove(cell)
            ages.remove(cell)
        }

        mutating func served(_ cell: Int, cost: Int64, after time: Int64, order: Int64) {
            now += max(0, time)
            guard let turn = turns.key(of: cell) else { return }
            // Whoever chooses among few may take it before its turn: that is not held against it.
            turns.set(cell, to: Turn(at: min(turn.at, now) + cost, order: order))
        }

        mutating func unserved(_ cell: Int, cost: Int64, order: Int64) {
            guard let turn = turns.key(of: cell) else { return }
            turns.set(cell, to: Turn(at: turn.at - cost, order: order))
        }
    }

    private var rounds: [ReadyQueue.Kind: Round] = [:]  // Bound: types of ready tasks.
    private var last: Int64 = 0
    private var first: Int64 = 0

    /// Types of which somebody has a task.
    var kinds: [ReadyQueue.Kind] { Array(rounds.keys) }

    func next(of kinds: [ReadyQueue.Kind]) -> Int? {
        var best: (turn: Turn, cell: Int)?
        for kind in kinds {
            guard let round = rounds[kind], let least = round.turns.leastKey, let cell = round.turns.first else {
                continue
            }
            let turn = round.ahead(least)
            if best.map({ turn < $0.turn }) ?? true { best = (turn, cell) }
        }
        return best?.cell
    }

    /// Nil: it has no task of them.
    func turn(of cell: Int, among kinds: [ReadyQueue.Kind]) -> Turn? {
        var best: Turn?
        for kind in kinds {
            guard let round = rounds[kind], let turn = round.turns.key(of: cell).map(round.ahead) else { continue }
            best = min(best ?? turn, turn)
        }
        return best
    }

    func oldest(of kinds: [ReadyQueue.Kind]) -> Age? {
        var oldest: Age?
        for kind in kinds {
            if let age = rounds[kind]?.ages.leastKey { oldest = min(oldest ?? age, age) }
        }
        return oldest
    }

    func oldest(of kinds: [ReadyQueue.Kind], at cell: Int) -> Age? {
        kinds.compactMap { rounds[$0]?.ages.key(of: cell) }.min()
    }

    /// The oldest task that it has of a type; nil: it has none.
    mutating func set(_ cell: Int, oldest: Age?, of kind: ReadyQueue.Kind, cost: Int64) {
        if let oldest {
            last += 1
            rounds[kind, default: Round()].set(cell, oldest: oldest, cost: cost, order: last)
        } else {
            rounds[kind]?.remove(cell)
            if rounds[kind]?.turns.isEmpty == true { rounds[kind] = nil }
        }
    }

    /// One of its tasks was taken by somebody who takes these types.
    mutating func served(_ cell: Int, cost: Int64, among kinds: [ReadyQueue.Kind]) {
        var time = Int64.max
        for kind in kinds {
            time = min(time, rounds[kind].flatMap { round in round.turns.leastKey.map { $0.at - round.now } } ?? .max)
        }
        guard time < .max else { return }
        last += 1
        for kind in kinds { rounds[kind]?.served(cell, cost: cost, after: time, order: last) }
    }

    /// One that was taken has come back: it is its turn again, before others of that time.
    mutating func unserved(_ cell: Int, cost: Int64, of kind: ReadyQueue.Kind) {
        first -= 1
        rounds[kind]?.unserved(cell, cost: cost, order: first)
    }
}
