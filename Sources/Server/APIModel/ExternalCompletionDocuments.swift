public import ApusPrimitives
public import ApusService
public import ApusTaskLedger

extension TaskDocument {
    /// A task's deduplication key, and the number of submissions whose payloads were merged into the task.
    public struct Unique: Hashable, Sendable, Decodable, JSONWritable {
        public var key: String
        /// What happens to the task's payload when a duplicate is submitted: `keep`, `replace` or `append`.
        public var onRepeat: String
        public var requests: Int
        /// The task whose outcome this duplicate takes. Nil, and omitted from the JSON, unless the task was merged.
        public var mergedInto: TaskID?

        enum CodingKeys: String, CodingKey {
            case key
            case onRepeat = "on_repeat"
            case requests
            case mergedInto = "merged_into"
        }

        init(_ unique: Uniqueness, mergedInto: TaskID?) {
            key = unique.key
            onRepeat = unique.onRepeat.name
            requests = Int(unique.count)
            self.mergedInto = mergedInto
        }

        public func write(to json: inout JSONWriter) {
            json.writeObject(keyedBy: CodingKeys.self) { object in
                object.writeMember(.key, key)
                object.writeMember(.onRepeat, onRepeat)
                object.writeMember(.requests, requests)
                if let mergedInto { object.writeMember(.mergedInto, mergedInto) }
            }
        }
    }
}

/// The response to a request that completes or fails a waiting task, or sends a signal.
public struct ExternalCompletionDocument: ResponseDocument {
    @Field("id") public var id: TaskID
    /// The task's final status.
    @Field("status", schema: Schemas.status) public var status: String
    @Field("recorded", "False if the task had already finished, so this request had no effect.")
    public var recorded: Bool

    public init() {}

    public init(id: TaskID, status: TaskStatus, isRecorded: Bool) {
        self.id = id
        self.status = status.name
        recorded = isRecorded
    }
}

/// The response body of `POST /api/files`.
public struct FileDocument: ResponseDocument {
    @Field("id") public var id: TaskID
    @Field("bytes") public var bytes: Int
    @Field("content_type") public var contentType: String
    @Field("expires_at") public var expiresAt: Timestamp
    /// The task that the file belongs to. Such a file is kept as long as the task, regardless of `expiresAt`.
    @Field("task") public var task: TaskID?

    public init() {}

    public init(id: TaskID, _ file: StoredFile, expiresAt: Timestamp, task: TaskID? = nil) {
        self.task = task
        self.id = id
        bytes = file.bytes.count
        contentType = file.contentType
        self.expiresAt = expiresAt
    }
}

/// The response body of `GET /api/tasks/{id}/parents`.
public struct ParentPageDocument: Sendable, JSONWritable {
    private let page: ParentPage

    public init(_ page: ParentPage) { self.page = page }

    private enum CodingKeys: String, CodingKey {
        case parents
        case next = "next_cursor"
    }

    public func write(to json: inout JSONWriter) {
        let parents = page.parents.map { parent in
            var document = TaskDocument.Parent(parent.id, parent.outcome)
            if !parent.ref.isEmpty { document.ref = parent.ref }
            return document
        }
        json.writeObject(keyedBy: CodingKeys.self) { object in
            object.writeMember(.parents, parents)
            object.writeMember(.next, page.next)
        }
    }
}

extension Schemas {
    package static let parentPage = object(["parents": array(parent), "next_cursor": nullable(uuid)])
}
