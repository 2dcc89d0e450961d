public import ApusPrimitives

/// What a node can read beyond its first versions. A view whose vocabulary is greater than a node's own is refused by it.
extension Limits {
    /// This version reads all up to this number.
    public static let vocabulary = vocabularyOfAlerts
    public static let vocabularyOfApps: UInt64 = 1
    public static let vocabularyOfTokens: UInt64 = 2
    /// The questions about the past, errors and the steps of workflows.
    public static let vocabularyOfPast: UInt64 = 3
    /// Unique keys, tasks and attempts that wait, groups, the mending of workflows, and the questions of backups.
    public static let vocabularyOfWaits: UInt64 = 4
    /// The owner retries a step together with its workflow. Nodes only report this level: no view needs it.
    public static let vocabularyOfRetryRules: UInt64 = 5
    /// The request for stalled ordering keys, and filters by finish time. Nodes only report this level: no view needs it.
    public static let vocabularyOfAlerts: UInt64 = 6
}
