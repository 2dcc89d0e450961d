public import ApusPrimitives
public import ApusService

/// The response body of `GET /api/tasks`: one page of tasks, newest first.
public struct TaskListDocument: Hashable, Sendable, Decodable, JSONWritable {
    /// The tasks, without payloads and results.
    public var tasks: [TaskDocument]
    /// The `cursor` for the next page. Nil on the last page.
    public var nextCursor: TaskID?
    /// The `cursor` from which to continue a search that reached its scan limit before the page was full. Nil if the
    /// limit was not reached. Nodes that run an older version have no scan limit and never set this value.
    public var searchedUntil: TaskID?
    /// Nodes that did not respond. Their tasks are missing from `tasks`.
    public var missing: [String]

    enum CodingKeys: String, CodingKey {
        case tasks, missing
        case nextCursor = "next_cursor"
        case searchedUntil = "searched_until"
    }

    public init(_ page: TaskPage) {
        tasks = page.tasks.map { TaskDocument($0, isSummary: true) }
        nextCursor = page.next
        searchedUntil = page.searchedUntil
        missing = page.missing.map(\.rawValue)
    }

    public func write(to json: inout JSONWriter) {
        json.writeObject(keyedBy: CodingKeys.self) { object in
            object.writeMember(.tasks, tasks)
            object.writeMember(.nextCursor, nextCursor)
            object.writeMember(.searchedUntil, searchedUntil)
            object.writeMember(.missing, missing)
        }
    }
}

extension Schemas {
    package static let results = object([
        "results": array(object(["id": uuid, "result": described([:], "Any JSON value.")]))
    ])
    package static let taskList = object([
        "tasks": array(reference(toSchema: "TaskSummary")), "next_cursor": nullable(uuid),
        "searched_until": described(
            nullable(uuid),
            "Set if the search reached its scan limit before the page was full. Pass it as `cursor` to continue."
        ),
        "missing": missing,
    ])
}
