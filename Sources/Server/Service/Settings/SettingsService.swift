public import ApusViews

/// Reads and changes the cluster-wide settings, which include app declarations.
public protocol SettingsService: Sendable {
    /// The cluster-wide settings as last seen by this node. Nil if the node is not a member of a cluster.
    var lastSeen: ClusterSettings? { get }

    /// Returns the latest settings, including every change that has been confirmed to a client. Returns nil if no
    /// quorum has recently confirmed that this node's settings are up to date.
    func currentSettings() async -> ClusterSettings?

    /// Waits until this node's settings are in effect on every node, as after a change. Returns false on timeout.
    func confirmSettingsAreInEffect() async -> Bool

    /// Changes the cluster-wide settings. Returns once every node either uses the new settings, or cannot accept or
    /// start tasks until it has received them.
    func changeSettings(_ operation: SettingsOperation) async -> SettingsOutcome

    /// Applies the settings that an app declares in its code, and removes those that it no longer declares.
    ///
    /// - Parameter isDryRun: if true, only reports what would change.
    func declareApp(_ app: AppDraft, isDryRun: Bool) async -> AppOutcome

    /// Removes all settings that an app has declared. Deleting an unknown app is not an error.
    func deleteApp(_ name: String, isDryRun: Bool) async -> AppOutcome
}
