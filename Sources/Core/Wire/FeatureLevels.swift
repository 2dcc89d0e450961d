public import ApusPrimitives

/// Feature levels: version numbers that state which newer messages and ledger entries a node can read. A node rejects a
/// view whose level is higher than its own.
///
/// Apus 1.1 advertises no level, and ignores requests that it cannot read. Nodes therefore check a peer's level before
/// they send a newer request, and report peers that are too old in the response's `missing` list. Apus 1.1 also drops
/// the counts of purged tasks, which ledgers and views keep without consensus, so the totals in `status` may reset
/// during an upgrade from 1.1.
extension Limits {
    /// The highest feature level that this release supports.
    public static let featureLevel = separateShardsFeatureLevel
    public static let appsFeatureLevel: UInt64 = 1
    public static let tokensFeatureLevel: UInt64 = 2
    /// The feature level that adds the requests for the metrics history, error groups and workflow steps.
    public static let historyFeatureLevel: UInt64 = 3
    /// The feature level that adds unique keys, waiting tasks, suspended attempts, step groups, workflow retries, and
    /// the requests for backup files.
    public static let waitsFeatureLevel: UInt64 = 4
    /// The feature level from which a request to retry a workflow step makes the owner retry the step's workflow too.
    /// Nodes advertise this level to peers, but a view never requires it.
    public static let retryRulesFeatureLevel: UInt64 = 5
    /// The feature level that adds two things: the request that lists stalled ordering keys, and task filters by finish
    /// time. Nodes advertise this level to peers, but a view never requires it.
    public static let alertsFeatureLevel: UInt64 = 6
    /// The feature level that adds files that belong to a task. Nodes of this level also keep results for dependent tasks,
    /// count messages and guard the last admin token, none of which raises the cluster's level.
    public static let taskFilesFeatureLevel: UInt64 = 8
    /// The feature level from which keys apply to the tasks of all ledgers. It adds `KeyClaim`, and the reports with which
    /// limits per key are enforced across nodes.
    public static let keyClaimsFeatureLevel: UInt64 = 9
    /// The feature level from which the two key shards of a number may belong to different ledgers (see `KeyShard`).
    public static let separateShardsFeatureLevel: UInt64 = 10
    /// The feature level from which a node filters by keys, and applies all filters and dry runs to dead letters.
    public static let keyFiltersFeatureLevel: UInt64 = 10
}
