public import ApusPrimitives
public import ApusService
import Logging

/// A node's name and one-word status. This is the response body of `GET /livez`, `GET /readyz`, `POST
/// /api/cluster/drain` and `POST /api/cluster/leave`.
public struct StatusDocument: ResponseDocument {
    /// The node's status: `live`, `ready`, `draining` or `leaving`.
    @Field("status") public var status: String
    @Field("node") public var node: String

    public init() {}

    public init(status: String, node: String) {
        self.status = status
        self.node = node
    }
}

/// The response body of `PUT /api/nodes/NODE/log-level`.
public struct LogLevelDocument: ResponseDocument {
    @Field("node") public var node: String
    @Field("level", schema: Schemas.logLevelName) public var level: String
    @Field("for", "Seconds until the previous level is restored. Null if the change does not expire.")
    public var duration: Double?

    public init() {}

    public init(node: NodeName, level: String, duration: Duration?) {
        self.node = node.rawValue
        self.level = level
        self.duration = duration.map { Double($0.milliseconds) / 1000 }
    }
}

extension Schemas {
    package static let logLevelName = stringEnum(Logger.Level.allCases.map(\.rawValue))
}
