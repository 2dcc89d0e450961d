public import ApusAPIModel
import ApusPrimitives
public import ApusService

/// Answer of `GET /api/cluster/key`: which members have which cluster keys. It names keys by their ids, which are no secret.
public struct ClusterKeyDocument: EncodedDocument {
    public struct Member: EncodedDocument {
        public var name: String
        /// Nil: it does not answer, or its version knows no keys.
        public var keys: [String]?
    }

    /// Nodes without a key are refused.
    public var required: Bool
    public var members: [Member]
    /// The keys that every member has.
    public var common: [String]
    /// What an operator does next.
    public var advice: String

    public init(_ report: ClusterKeyReport) {
        required = report.isRequired
        members = report.members.map { Member(name: $0.name.rawValue, keys: $0.keys) }
        members += report.absent.map { Member(name: $0.rawValue, keys: nil) }
        common = report.commonKeys
        advice = report.advice
    }
}
