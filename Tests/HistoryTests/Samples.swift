import ApusPrimitives
import Testing

@testable import ApusHistory

/// Values by a seed.
struct Samples {
    static let start = Timestamp(milliseconds: 1_800_000_000_000)
    private var random: SeededGenerator

    init(seed: UInt64) { random = SeededGenerator(seed: seed) }

    mutating func number(below limit: Int) -> Int { Int(random.next() % UInt64(limit)) }
    mutating func id() -> TaskID { TaskID(high: random.next(), low: random.next()) }
    mutating func time() -> Timestamp { Self.start + .milliseconds(number(below: 3_600_000)) }
    mutating func word() -> String { ["", "a", "Mail", "ORDER-4711", "Größe", "größe 47", "日本"][number(below: 7)] }

    mutating func row(at time: Timestamp) -> HistoryRow {
        var row = HistoryRow(at: HistoryStep.minute.start(of: time))
        row.markSampled()
        for _ in 0..<number(below: 4) {
            let subject = HistoryRow.Subject(taskType: word(), queue: "q\(number(below: 2))")
            let (count, wait) = (UInt64(number(below: 1000)), Duration.milliseconds(number(below: 3)))
            row.updateStats(subject) { stats in
                stats.accepted += count
                stats.completed += count / 2
                stats.waitingMinutes += count / 3
                stats.longestWait = wait
                stats.isPaused = count % 5 == 0
                stats.runs.add(wait)
            }
            row.errors.add(
                HistoryErrorCount(
                    group: UInt32(count % 3), subject: .init(taskType: "a", queue: "q"), cause: "c", at: time))
        }
        return row
    }

    mutating func task() -> ArchiveEntry {
        var task = ArchiveEntry(
            .init(finishedAt: time(), id: id()), status: UInt8(4 + number(below: 4)), taskType: word(), queue: word())
        if number(below: 2) == 0 { (task.startedAt, task.workflow) = (time(), id()) }
        (task.worker, task.cause, task.orderingKey) = (word(), word(), word())
        task.metadata = (0..<number(below: 3)).map { .init(key: "k\($0)", value: word()) }
        return task
    }
}

func name(_ text: String) throws -> NodeName { try #require(NodeName(text)) }
