import ApusPrimitives

/// The number and approximate bytes of a ledger's tasks, by the retention limit or capacity limit that they count against.
public struct LedgerUsage: Sendable {
    /// The number of tasks of all kinds.
    private(set) var taskCount = 0
    /// The approximate size of all tasks in bytes.
    public private(set) var cost = 0
    /// The number and approximate bytes of tasks without an outcome.
    public private(set) var unfinishedCount = 0
    public private(set) var unfinishedCost = 0
    /// The number and approximate bytes of finished tasks, excluding dead letters and stored values.
    public private(set) var outcomeCount = 0
    public private(set) var outcomeCost = 0
    /// The number and approximate bytes of dead letters.
    public private(set) var deadLetterCount = 0
    public private(set) var deadLetterCost = 0
    /// The space used by signals and files that have a value: bytes in the ledger, and the number and bytes of files on
    /// disk.
    private(set) var storedValues = (cost: 0, files: 0, fileBytes: 0)
    /// The total size of the detached results in bytes.
    private(set) var fileBytes = 0

    /// Accounts for a changed task. `before` is nil for a new task, and `after` for a removed task.
    mutating func update(from before: TaskTotals?, to after: TaskTotals?) {
        if let before { add(before, sign: -1) }
        if let after { add(after, sign: 1) }
        invariant(
            min(unfinishedCount, outcomeCount, deadLetterCount, storedValues.files, fileBytes) >= 0
                && min(unfinishedCost, outcomeCost, deadLetterCost, storedValues.cost) >= 0,
            "a ledger total is negative: \(self)")
        invariant(taskCount > 0 || cost == 0 && fileBytes == 0, "an empty ledger uses space: \(self)")
    }

    private mutating func add(_ totals: TaskTotals, sign: Int) {
        taskCount += sign
        cost += sign * totals.cost
        fileBytes += sign * totals.fileBytes
        switch totals.kind {
        case .unfinished:
            unfinishedCount += sign
            unfinishedCost += sign * totals.cost
        case .deadLetter:
            deadLetterCount += sign
            deadLetterCost += sign * totals.cost
        case .storedValue:
            storedValues.cost += sign * totals.cost
            storedValues.files += totals.fileBytes > 0 ? sign : 0
            storedValues.fileBytes += sign * totals.fileBytes
        case .outcome:
            outcomeCount += sign
            outcomeCost += sign * totals.cost
        }
    }
}
