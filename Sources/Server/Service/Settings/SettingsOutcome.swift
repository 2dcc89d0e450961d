public import ApusPrimitives
public import ApusViews

/// The outcome of a change to the cluster's settings.
public enum SettingsOutcome: Sendable, Hashable {
    /// The change is in effect: every node either uses the new settings, or cannot accept or start tasks until it has
    /// received them.
    case applied(ClusterSettings)
    /// The change is not allowed (HTTP 409).
    case rejected(SettingsRejection)
    /// The change is not possible in the current state of the cluster (HTTP 409).
    case conflict(SettingsConflict)
    /// Nothing was changed, for the given reason (HTTP 503).
    case unavailable(String)
    /// The change is not confirmed on all nodes, for the given reason, but may still take effect (HTTP 503).
    case unconfirmed(String)
}

/// A state of the cluster that prevents a valid settings change.
public enum SettingsConflict: Sendable, Hashable {
    /// This member runs a version that does not support the change.
    case memberTooOld(NodeName)

    public var message: String {
        switch self {
        case .memberTooOld(let node):
            "\(node) runs an older version that does not support this setting; upgrade it first"
        }
    }
}
