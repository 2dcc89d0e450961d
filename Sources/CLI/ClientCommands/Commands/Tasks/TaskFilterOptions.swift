import ApusPrimitives
import ApusTaskLedger
import ArgumentParser
import Foundation

/// The filters of every command that lists, cancels, retries or purges tasks. A task must match all that are given.
struct CommonFilterOptions: ParsableArguments {
    @Option(help: "Filter by queue.")
    var queue: String?

    @Option(help: "Filter by task type.")
    var type: String?

    @Option(help: ArgumentHelp("Filter by exactly this fairness key, such as a customer.", valueName: "key"))
    var fairnessKey: String?

    @Option(help: ArgumentHelp("Filter by exactly this ordering key.", valueName: "key"))
    var orderingKey: String?

    @Option(
        help: ArgumentHelp("Filter by a metadata entry. Can be repeated.", valueName: "key=value"),
        transform: OptionValue.parseKeyValue)
    var metadata: [(key: String, value: String)] = []

    @Option(help: "Filter by the schedule that submitted the task.")
    var schedule: String?

    @Option(help: ArgumentHelp("Filter by the workflow that the task belongs to.", valueName: "id"))
    var workflow: String?

    @Option(help: "Filter by error type, or by text in the error message.")
    var error: String?

    @Option(help: "Filter by error group, as shown by `apus dlq`.")
    var group: String?

    @Option(help: "Search for text in the type, queue, ID, error, metadata, workflow and keys.")
    var text: String?

    func validate() throws {
        guard Set(metadata.map(\.key)).count < metadata.count else { return }
        throw ValidationError("--metadata takes each key once, because a task must match all filters")
    }

    /// The filters other than `metadata`, by their names in the API.
    var parameters: [(name: String, value: String?)] {
        [
            ("queue", queue), ("task_type", type), ("fairness_key", fairnessKey), ("ordering_key", orderingKey),
            ("schedule", schedule), ("workflow", workflow), ("error", error), ("group", group), ("text", text),
        ]
    }

    var query: [URLQueryItem] {
        queryItems(parameters) + metadata.map { URLQueryItem(name: "metadata.\($0.key)", value: $0.value) }
    }

    /// Replaces a short workflow ID and an SQS queue name with what the API takes, which needs a request each.
    mutating func resolveNames(using client: ClusterClient) async throws {
        if let name = queue { queue = await client.resolveQueueName(name) }
        if let id = workflow { workflow = try await client.resolveWorkflowID(fullOrShort: id).description }
    }
}

/// Selects tasks of any status.
struct TaskFilterOptions: ParsableArguments {
    @Option(
        help:
            "Filter by status: scheduled, blocked, ready, running, completed, failed, cancelled or expired. Separate several with commas."
    )
    var status: String?

    @OptionGroup var common: CommonFilterOptions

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

    var isEmpty: Bool { query.isEmpty }

    /// The query parameters for `/api/tasks`. The statuses and times have names that nodes of version 1.2 also accept.
    var query: [URLQueryItem] {
        let statuses = status?.components(separatedBy: ",").map { name in
            TaskStatus.allCases.first { $0.displayName == name }?.name ?? name
        }
        let waiting = WaitReason.allCases.first { $0.displayName == self.waiting }?.name ?? self.waiting
        return common.query
            + queryItems([
                ("status", statuses?.joined(separator: ",")), ("waiting", waiting), ("created_after", since?.rfc3339),
                ("created_before", until?.rfc3339),
            ])
    }

    func resolvedQuery(using client: ClusterClient) async throws -> [URLQueryItem] {
        var filter = self
        try await filter.common.resolveNames(using: client)
        return filter.query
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
