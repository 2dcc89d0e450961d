public import ApusPrimitives

/// Feature levels: version numbers that state which messages and ledger entries a node can read.
///
/// A node announces its release's level on every link. The view records the level that the cluster uses, and a node
/// rejects a view whose level is higher than its own. Only two consecutive releases can share a cluster, so there are
/// only two levels to tell apart. `ViewDriver+FeatureLevel.swift` raises the cluster's level.
extension Limits {
    /// The level of Apus 1.4. New clusters start at it, and older ones are raised to it before this release serves them.
    public static let baseFeatureLevel: UInt64 = 9
    /// The level of this release. `RollbackPeriod` or `PinnedShardMonitor` raises the cluster to it, which prevents a
    /// rollback. It allows the following:
    /// - The two key shards of a number may belong to different ledgers (see `KeyShard`).
    /// - Results have a compact format in Redis (`CompactOutcome`), and large ones share files (`ResultFile`).
    /// - An amendment can move a task, and not only a reservation, to the front of its lane.
    ///
    /// A node that announces this level also knows the filters by key, and all filters and dry runs for dead letters.
    public static let featureLevel: UInt64 = 10
}
