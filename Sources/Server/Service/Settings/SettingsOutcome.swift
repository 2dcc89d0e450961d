public import ApusViews

/// The outcome of a change to the cluster's settings.
public enum SettingsOutcome: Sendable, Hashable {
    /// The change is in effect: every node either uses the new settings, or cannot accept or start tasks until it has
    /// received them.
    case applied(ClusterSettings)
    /// The change is not allowed (HTTP 409).
    case rejected(SettingsRejection)
    /// Nothing was changed, for the given reason (HTTP 503).
    case unavailable(String)
    /// The change is not confirmed on all nodes, for the given reason, but may still take effect (HTTP 503).
    case unconfirmed(String)
}
