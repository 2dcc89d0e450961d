import ApusPrimitives
import ApusService
import ArgumentParser
import Foundation

/// The task fields that submissions, schedules and subscriptions have in common.
struct TaskFieldOptions: ParsableArguments {
    @Option(help: "The queue for the task. (default: default)")
    var queue: String?

    @Option(
        help: "The priority, from 1 (lowest) to 10 (highest), or low, normal, high or critical. (default: 5)",
        transform: OptionValue.parsePriority)
    var priority: JSONValue?

    @Option(
        help: .durationHelp("The time limit for each attempt. (default: the queue's setting, or 5m)"),
        transform: OptionValue.parseDurationAsSeconds)
    var timeout: Double?

    @Option(help: "The number of retries after the first attempt. (default: the queue's setting, or 3)")
    var retries: Int?

    @Option(
        help: ArgumentHelp(
            "How the delay between retries grows: exponential, linear, fixed or none.", valueName: "strategy"))
    var backoff: String?

    @Option(help: .durationHelp("The delay before the first retry."), transform: OptionValue.parseDurationAsSeconds)
    var backoffBase: Double?

    @Option(help: .durationHelp("The maximum delay between retries."), transform: OptionValue.parseDurationAsSeconds)
    var backoffMax: Double?

    @Option(
        help: ArgumentHelp(
            "The fraction by which each retry delay varies at random, from 0 to 1.", valueName: "fraction"))
    var backoffJitter: Double?

    @Option(
        help: .durationHelp("Expire the task if it has not started within this time."),
        transform: OptionValue.parseDurationAsSeconds)
    var expiresIn: Double?

    @Option(
        help: ArgumentHelp(
            "The delivery guarantee: at_least_once or at_most_once. (default: at_least_once)", valueName: "mode"))
    var delivery: String?

    @Option(
        name: .customLong("result-ttl"), help: .durationHelp("How long to keep the result or error."),
        transform: OptionValue.parseDurationAsSeconds)
    var resultTTL: Double?

    @Option(
        help: ArgumentHelp("A searchable label for the task. Can be repeated.", valueName: "key=value"),
        transform: OptionValue.parseKeyValue)
    var metadata: [(key: String, value: String)] = []

    @Option(
        help: ArgumentHelp(
            "Tasks with different fairness keys, such as customer IDs, share the queue round-robin.", valueName: "key"))
    var fairnessKey: String?

    @Option(
        name: [.customLong("webhook"), .customLong("callback")],
        help: ArgumentHelp("The webhook URL to call when the task finishes.", valueName: "url"))
    var callback: String?

    @Option(help: ArgumentHelp("The user or service to record as the submitter.", valueName: "name"))
    var submittedBy: String?

    /// Builds the JSON fields of a task. Validation is left to the node.
    func taskFields(taskType type: String, payload: String? = nil) throws -> JSONFields {
        var retry = JSONFields("backoff", backoff)
        retry.add("base", backoffBase)
        retry.add("max", backoffMax)
        retry.add("jitter", backoffJitter)
        var labels = JSONFields()
        for (key, value) in metadata { labels.add(key, value) }

        var task = JSONFields("task_type", type)
        task.add("payload", try payload.map { try readJSONArgument($0, describedAs: "the payload") })
        task.add("queue", queue)
        task.add("priority", priority)
        task.add("timeout", timeout)
        task.add("max_retries", retries)
        task.add("retry", retry.nilIfEmpty)
        task.add("expires_in", expiresIn)
        task.add("delivery", delivery?.replacing("-", with: "_"))
        task.add("result_ttl", resultTTL)
        task.add("metadata", labels.nilIfEmpty)
        task.add("fairness_key", fairnessKey)
        task.add("callback_url", callback)
        task.add("submitted_by", submittedBy)
        return task
    }
}
