public import ApusPrimitives
public import ApusTaskLedger

// The names that the HTTP API uses for the cases of the ledger's enums.

extension RetryPolicy.Backoff {
    public var name: String {
        switch self {
        case .exponential: "exponential"
        case .linear: "linear"
        case .fixed: "fixed"
        case .none: "none"
        }
    }
}

extension TaskSpec.Delivery {
    public var name: String {
        switch self {
        case .atLeastOnce: "at_least_once"
        case .atMostOnce: "at_most_once"
        }
    }
}

extension [WaitReason: UInt64] {
    /// The counts keyed by the API name of each `WaitReason`. Every reason has an entry, even if its count is zero.
    package var keyedByName: [String: UInt64] {
        .init(uniqueKeysWithValues: WaitReason.allCases.map { ($0.name, self[$0] ?? 0) })
    }
}
