import ApusPrimitives
import ApusTaskLedger

/// An ordering or deduplication key that the tasks of `TenantClients` share, whatever their source.
struct SharedKey: Codable, Hashable, Sendable {
    enum Policy: String, Codable, CaseIterable {
        case ordered
        case untilStart = "start"
        case untilEnd = "end"
        case period
        case replace
        case append
    }

    static let periodSeconds = 10
    static let all = Policy.allCases.flatMap { policy in [false, true].map { Self(policy: policy, isDisrupted: $0) } }

    let policy: Policy
    /// Whether the key's tasks may fail, expire, or be cancelled or retried by a client.
    let isDisrupted: Bool

    var name: String { policy.rawValue + (isDisrupted ? "-disrupted" : "") }
    var mergesPayloads: Bool { policy == .replace || policy == .append }

    /// The member of a task's JSON object that sets this key.
    var jsonField: String {
        switch policy {
        case .ordered: #""ordering_key": "\#(name)""#
        case .untilStart, .untilEnd: #""unique": {"key": "\#(name)", "until": "\#(policy.rawValue)"}"#
        case .period: #""unique": {"key": "\#(name)", "until": \#(Self.periodSeconds)}"#
        case .replace, .append: #""unique": {"key": "\#(name)", "on_repeat": "\#(policy.rawValue)"}"#
        }
    }
}

/// The record of one task that `TenantClients` asked for. Its index is the `number` in the task's payload.
struct TenantRequest {
    enum Source: String, CaseIterable {
        case plain
        case dependent
        case step
        case dependentStep = "dependent step"
        case addedStep = "added step"
        case nestedStep = "nested step"
        case schedule
        case subscription

        /// Whether the task has its place among the tasks of its key when the client gets the response.
        var isPlacedWhenAccepted: Bool { [.plain, .step, .addedStep, .subscription].contains(self) }
        var canMergePayloads: Bool { ![.dependent, .dependentStep, .schedule].contains(self) }
        /// Whether a task with an ordering key is stored at that key's home.
        var isStandalone: Bool { self == .plain || self == .dependent }
    }

    static let queue = "tenants"

    let source: Source
    let key: SharedKey?
    let isDisrupted: Bool
    let sentAt: Instant
    var acceptedAt: Instant?

    /// Returns whether this request certainly took its place before `other`.
    func precedes(_ other: TenantRequest) -> Bool {
        (source.isPlacedWhenAccepted || source.isStandalone && other.source.isStandalone)
            && acceptedAt.map { $0 < other.sentAt } ?? false
    }
}

extension TaskSpec {
    /// Whether the task, or the task of this reservation, comes from `TenantClients`.
    var isTenantTask: Bool { queue == TenantRequest.queue }
}
