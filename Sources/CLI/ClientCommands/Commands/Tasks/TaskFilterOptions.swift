import ApusPrimitives
import ApusTaskLedger
import ArgumentParser
import Foundation

/// Selects tasks. A task must match every option that is given.
struct TaskFilterOptions: ParsableArguments {
    @Option(
        help:
            "Filter by status: scheduled, blocked, ready, running, completed, failed, cancelled or expired. Separate several with commas."
    )
    var status: String?

    @Option(help: "Filter by queue.")
    var queue: String?

    @Option(help: "Filter by task type.")
    var type: String?

    @Option(help: "Filter by the schedule that submitted the task.")
    var schedule: String?

    @Option(help: ArgumentHelp("Filter by the workflow that the task belongs to.", valueName: "id"))
    var workflow: String?

    @Option(
        help: ArgumentHelp("Filter by a metadata entry. Can be repeated.", valueName: "key=value"),
        transform: OptionValue.parseKeyValue)
    var metadata: [(key: String, value: String)] = []

    @Option(help: "Search for text in the type, queue, ID, error, metadata, workflow and keys.")
    var text: String?

    @Option(
        help: ArgumentHelp(
            "Filter by the reason that the task is waiting: \(WaitReason.allCases.map { $0.displayName.contains(" ") ? $0.name : $0.displayName }.joined(separator: ", ")).",
            valueName: "reason"))
    var waiting: String?

    @Option(
        help: .timeHelp(
            "Match tasks submitted since this time: 15m (ago), '2030-01-31 09:00' (local time) or RFC 3339."),
        transform: OptionValue.parseTimeOrAge)
    var since: Timestamp?

    @Option(help: .timeHelp("Match tasks submitted before this time."), transform: OptionValue.parseTimeOrAge)
    var until: Timestamp?

    func validate() throws { try validateTimeRange(since: since, until: until) }

    var isEmpty: Bool { query.isEmpty && workflow == nil }

    /// The query parameters for `/api/tasks`, without the workflow filter. Their names and values are ones that nodes
    /// of version 1.2 also accept.
    var query: [URLQueryItem] {
        let statuses = status?.components(separatedBy: ",").map { name in
            TaskStatus.allCases.first { $0.displayName == name }?.name ?? name
        }
        let waiting = WaitReason.allCases.first { $0.displayName == self.waiting }?.name ?? self.waiting
        return queryItems([
            ("status", statuses?.joined(separator: ",")), ("queue", queue), ("task_type", type),
            ("schedule", schedule), ("text", text), ("waiting", waiting), ("created_after", since?.rfc3339),
            ("created_before", until?.rfc3339),
        ]) + metadata.map { URLQueryItem(name: "metadata.\($0.key)", value: $0.value) }
    }

    /// Returns all query parameters. A short workflow ID or an SQS queue name takes a request to resolve.
    func resolvedQuery(using client: ClusterClient) async throws -> [URLQueryItem] {
        var filter = self
        if let queue { filter.queue = await client.resolveQueueName(queue) }
        let query = filter.query
        guard let workflow else { return query }
        let id = try await client.resolveWorkflowID(fullOrShort: workflow)
        return query + [URLQueryItem(name: "workflow", value: id.description)]
    }
}

/// Throws unless `since` is earlier than `until`. The two are easy to swap when they are given as ages, such as `2h`.
func validateTimeRange(since: Timestamp?, until: Timestamp?) throws {
    guard let since, let until, until <= since else { return }
    throw ValidationError("--since must be earlier than --until, as in `--since 2h --until 1h`")
}

extension URLComponents {
    /// The path and query for an HTTP request. Plus signs are escaped here, because Foundation leaves them unescaped
    /// and servers decode them as spaces.
    var requestTarget: String { (string ?? path).replacing("+", with: "%2B") }
}
