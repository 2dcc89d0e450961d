import ApusPrimitives
import Testing

@testable import ApusHistory

/// Generates reproducible history rows and archive entries from a seed.
struct HistorySamples {
    static let start = Timestamp(milliseconds: 1_800_000_000_000)
    private var random: SeededGenerator

    init(seed: UInt64) { random = SeededGenerator(seed: seed) }

    mutating func randomInt(below limit: Int) -> Int { Int(random.next() % UInt64(limit)) }
    mutating func randomID() -> TaskID { TaskID(high: random.next(), low: random.next()) }
    mutating func randomTime() -> Timestamp { Self.start + .milliseconds(randomInt(below: 3_600_000)) }
    mutating func randomWord() -> String {
        ["", "a", "Mail", "ORDER-4711", "Größe", "größe 47", "日本"][randomInt(below: 7)]
    }

    mutating func randomRow(at time: Timestamp) -> HistoryRow {
        var row = HistoryRow(at: HistoryResolution.minute.start(of: time))
        row.markWaitingTasksSampled()
        for _ in 0..<randomInt(below: 4) {
            let subject = HistoryRow.Subject(taskType: randomWord(), queue: "q\(randomInt(below: 2))")
            let (count, wait) = (UInt64(randomInt(below: 1000)), Duration.milliseconds(randomInt(below: 3)))
            row.updateStats(for: subject) { stats in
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

    mutating func randomEntry() -> ArchiveEntry {
        var task = ArchiveEntry(
            .init(finishedAt: randomTime(), id: randomID()), status: UInt8(4 + randomInt(below: 4)),
            taskType: randomWord(), queue: randomWord())
        if randomInt(below: 2) == 0 { (task.startedAt, task.workflow) = (randomTime(), randomID()) }
        (task.worker, task.cause, task.orderingKey) = (randomWord(), randomWord(), randomWord())
        task.metadata = (0..<randomInt(below: 3)).map { .init(key: "k\($0)", value: randomWord()) }
        return task
    }
}

func name(_ text: String) throws -> NodeName { try #require(NodeName(text)) }
