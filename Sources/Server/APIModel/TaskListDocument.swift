public import ApusPrimitives
public import ApusService

/// Answer of `GET /api/tasks`: newest first.
public struct TaskListDocument: Hashable, Sendable, Decodable, JSONWritable {
    /// Without payload and result.
    public var tasks: [TaskDocument]
    /// `cursor` of the next page; nil if this is the last.
    public var nextCursor: TaskID?
    /// The search stopped here before the page was full: the `cursor` to go on from. Nil: it did not, or the node is of a version
    /// that looks at all tasks.
    public var searchedUntil: TaskID?
    /// Nodes that did not answer: what they own is not in `tasks`.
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
        json.writeObject(CodingKeys.self) { object in
            object.put(.tasks, tasks)
            object.put(.nextCursor, nextCursor)
            object.put(.searchedUntil, searchedUntil)
            object.put(.missing, missing)
        }
    }
}
