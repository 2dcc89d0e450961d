import ApusPrimitives
public import ApusService

/// The response body of `GET /api/cluster/key`: the cluster keys that each member has. Keys are identified by their
/// IDs, which are not secret.
public struct ClusterKeyDocument: ResponseDocument {
    public struct Member: ResponseDocument {
        @Field("name") public var name: String
        @Field("keys", "The node's key IDs. Null if it did not respond or its version does not support cluster keys.")
        public var keys: [String]?

        public init() {}

        init(name: String, keys: [String]?) {
            self.name = name
            self.keys = keys
        }
    }

    @Field("required", "Whether nodes without the cluster key are rejected.") public var required: Bool
    @Field("members") public var members: [Member]
    @Field("common", "IDs of the keys that every node has.") public var common: [String]
    @Field("advice", "The recommended next step.") public var advice: String

    public init() {}

    public init(_ report: ClusterKeyReport) {
        required = report.isRequired
        members = report.members.map { Member(name: $0.name.rawValue, keys: $0.keys) }
        members += report.absent.map { Member(name: $0.rawValue, keys: nil) }
        common = report.commonKeys
        advice = report.advice
    }
}
