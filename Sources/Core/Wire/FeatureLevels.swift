public import ApusPrimitives

/// Feature levels (the *vocabulary*): what a node can read in addition to the base format. A node rejects a view whose
/// level is higher than its own.
///
/// Apus 1.1 advertises no level, and ignores requests that it cannot read. Nodes therefore check a peer's level before
/// they send a newer request, and list older peers in `missing`. Apus 1.1 also drops the counts of purged tasks, which
/// ledgers and views keep without consensus, so the totals in `status` may reset during an upgrade from 1.1.
extension Limits {
    /// This version reads all up to this number.
    public static let featureLevel = alertsFeatureLevel
    public static let appsFeatureLevel: UInt64 = 1
    public static let tokensFeatureLevel: UInt64 = 2
    /// The questions about the past, errors and the steps of workflows.
    public static let historyFeatureLevel: UInt64 = 3
    /// Unique keys, tasks and attempts that wait, groups, the mending of workflows, and the questions of backups.
    public static let waitsFeatureLevel: UInt64 = 4
    /// The owner retries a step together with its workflow. Nodes only report this level: no view needs it.
    public static let retryRulesFeatureLevel: UInt64 = 5
    /// The request for stalled ordering keys, and filters by finish time. Nodes only report this level: no view needs it.
    public static let alertsFeatureLevel: UInt64 = 6
}
