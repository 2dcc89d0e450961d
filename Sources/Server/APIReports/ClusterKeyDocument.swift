public import ApusAPIModel
import ApusPrimitives
public import ApusService

/// The response body of `GET /api/cluster/key`: the cluster keys that each member has. Keys are identified by their
/// IDs, which are not secret.
public struct ClusterKeyDocument: EncodedDocument {
    public struct Member: EncodedDocument {
        public var name: String
        /// The member's key IDs. Nil if the member did not respond, or its version does not support cluster keys.
        public var keys: [String]?
    }

    /// Whether nodes without the cluster key are rejected.
    public var required: Bool
    public var members: [Member]
    /// The IDs of the keys that every member has.
    public var common: [String]
    /// The recommended next step for the operator.
    public var advice: String

    public init(_ report: ClusterKeyReport) {
        required = report.isRequired
        members = report.members.map { Member(name: $0.name.rawValue, keys: $0.keys) }
        members += report.absent.map { Member(name: $0.rawValue, keys: nil) }
        common = report.commonKeys
        advice = report.advice
    }
}
