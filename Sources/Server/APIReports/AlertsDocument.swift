public import ApusPrimitives
public import ApusService

/// The response body of `GET /api/alerts`.
public typealias AlertsDocument = AlertListDocument<CurrentAlertNames>

/// The response body of the deprecated `GET /api/troubles`, which is the only alerts route in Apus 1.2.
public typealias LegacyAlertsDocument = AlertListDocument<LegacyAlertNames>

/// The JSON member names that differ between the two alert routes.
public protocol AlertNames: Sendable {
    static var list: String { get }
    static var cause: String { get }
}

public enum CurrentAlertNames: AlertNames {
    public static let list = "alerts"
    public static let cause = "cause"
}

public enum LegacyAlertNames: AlertNames {
    public static let list = "troubles"
    public static let cause = "whose"
}

/// The cluster's active alerts.
public struct AlertListDocument<Names: AlertNames>: ResponseDocument {
    public struct Alert: ResponseDocument {
        @Field("name", schema: Schemas.stringEnum(ClusterAlert.Name.allCases.map(\.rawValue))) public var name: String
        @Field("text") public var text: String
        @Field(
            Names.cause,
            "The likely cause: your code, an external service, a setting, too little capacity, or the cluster itself.",
            schema: Schemas.stringEnum(ClusterAlert.Cause.allCases.map(\.rawValue)))
        public var cause: String
        @Field("since") public var since: Timestamp?
        @Field("task_type") public var taskType: String?
        @Field("queue") public var queue: String?
        @Field("version") public var version: String?
        @Field("group", schema: Schemas.errorGroup) public var group: String?
        @Field("task_id", "For `stalled_key`, the task that blocks the ordering key.") public var taskID: TaskID?
        @Field("ordering_key", "For `stalled_key`, the blocked ordering key.") public var orderingKey: String?

        public init() {}

        init(_ alert: ClusterAlert) {
            name = alert.name.rawValue
            text = alert.text
            cause = alert.cause.rawValue
            since = alert.since
            taskType = alert.taskType
            queue = alert.queue
            version = alert.version
            group = alert.group?.description
            taskID = alert.task
            orderingKey = alert.orderingKey
        }
    }

    @Field(Names.list) public var alerts: [Alert]
    @Field("missing", schema: Schemas.missing) public var missing: [String]

    public init() {}

    public init(_ report: ClusterResult<[ClusterAlert]>) {
        alerts = report.value.map(Alert.init)
        missing = report.missing.map(\.rawValue)
    }
}
