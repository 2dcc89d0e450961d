import ApusPrimitives

/// The number and approximate size of a ledger's tasks, split into the categories that have separate capacity or
/// retention limits.
public struct LedgerUsage: Sendable {
    /// The number of tasks of all kinds.
    private(set) var taskCount = 0
    /// The approximate size of all tasks in bytes.
    public private(set) var cost = 0
    /// The approximate memory, in bytes, of all tasks, of the outcomes and of the dead letters.
    public private(set) var memory = (total: 0, outcomes: 0, deadLetters: 0)
    /// The total size of the payloads that are only on disk.
    public private(set) var diskPayloadBytes = 0
    /// The number and approximate bytes of tasks without an outcome.
    public private(set) var unfinishedCount = 0
    public private(set) var unfinishedCost = 0
    /// The number and approximate bytes of finished tasks, excluding dead letters, signals and stored files.
    public private(set) var outcomeCount = 0
    public private(set) var outcomeCost = 0
    /// The number and approximate bytes of dead letters.
    public private(set) var deadLetterCount = 0
    public private(set) var deadLetterCost = 0
    /// The space that signals and stored files use: `cost` is their bytes in the ledger, and `files` and `fileBytes`
    /// are the number and size of their files on disk.
    private(set) var storedValues = (cost: 0, files: 0, fileBytes: 0)
    /// The total size in bytes of the results that are stored as files outside the ledger.
    private(set) var fileBytes = 0

    /// Updates the totals for a changed task. `before` is nil for a new task, and `after` is nil for a removed task.
    mutating func applyTaskChange(from before: TaskTotals?, to after: TaskTotals?) {
        if let before { add(before, sign: -1) }
        if let after { add(after, sign: 1) }
        invariant(
            min(unfinishedCount, outcomeCount, deadLetterCount, storedValues.files, fileBytes) >= 0
                && min(unfinishedCost, outcomeCost, deadLetterCost, storedValues.cost) >= 0,
            "a ledger total is negative: \(self)")
        invariant(
            taskCount > 0 || cost == 0 && memory.total == 0 && fileBytes == 0, "an empty ledger uses space: \(self)")
    }

    private mutating func add(_ totals: TaskTotals, sign: Int) {
        taskCount += sign
        cost += sign * totals.cost
        memory.total += sign * totals.memoryCost
        diskPayloadBytes += sign * totals.diskPayloadBytes
        fileBytes += sign * totals.fileBytes
        switch totals.kind {
        case .unfinished:
            unfinishedCount += sign
            unfinishedCost += sign * totals.cost
        case .deadLetter:
            deadLetterCount += sign
            memory.deadLetters += sign * totals.memoryCost
            deadLetterCost += sign * totals.cost
        case .storedValue:
            storedValues.cost += sign * totals.cost
            storedValues.files += totals.fileBytes > 0 ? sign : 0
            storedValues.fileBytes += sign * totals.fileBytes
        case .outcome:
            outcomeCount += sign
            memory.outcomes += sign * totals.memoryCost
            outcomeCost += sign * totals.cost
        }
    }
}
