import ApusPrimitives
import ApusService
import ArgumentParser

/// The options that control when a submitted task may run. The tasks of schedules and subscriptions cannot have these
/// fields.
struct TimingOptions: ParsableArguments {
    @Option(
        help: .durationHelp("Start the task after this delay, such as 30s or 5m."),
        transform: OptionValue.parseDurationAsSeconds)
    var delay: Double?

    @Option(
        help: .timeHelp("Start the task at this time: '2030-01-31 09:00' (local time) or RFC 3339."),
        transform: OptionValue.parseAbsoluteTime)
    var runAt: Timestamp?

    @Option(
        help: .timeHelp("Expire the task if it has not started by this time."), transform: OptionValue.parseAbsoluteTime
    )
    var expiresAt: Timestamp?

    @Option(
        help: ArgumentHelp("Tasks with the same ordering key run one at a time, in submission order.", valueName: "key")
    )
    var orderingKey: String?

    @Option(help: ArgumentHelp("A task that must finish first. Can be repeated.", valueName: "id"))
    var dependsOn: [String] = []

    @Option(help: ArgumentHelp("A signal that must be sent first. Can be repeated.", valueName: "name"))
    var dependsOnSignal: [String] = []

    @Option(
        help: ArgumentHelp(
            "What happens to the task if a dependency does not complete: fail, cancel or run. (default: fail)",
            valueName: "action"))
    var onDependencyFailure: String?

    /// Adds the timing and dependency fields to a task.
    ///
    /// - Parameter parents: The full IDs of the tasks in `dependsOn`.
    func addFields(to task: inout JSONFields, parents: [TaskID]) {
        var dependencies = parents.map { JSONValue.string($0.description) }
        for name in dependsOnSignal { dependencies.append(.object(["signal": .string(name)])) }
        task.add("delay", delay)
        task.add("run_at", runAt)
        task.add("expires_at", expiresAt)
        task.add("ordering_key", orderingKey)
        if !dependencies.isEmpty { task.add("depends_on", JSONValue.array(dependencies)) }
        task.add("on_dependency_failure", onDependencyFailure)
    }
}

/// The options that detect repeated submissions, by an idempotency key or by a deduplication key.
struct DeduplicationOptions: ParsableArguments {
    @Option(
        help: ArgumentHelp(
            "Repeating the submission with this key returns the same task instead of creating another.",
            valueName: "key"))
    var idempotencyKey: String?

    @Option(
        help: .durationHelp("How long the idempotency key is remembered. (default: 1d)"),
        transform: OptionValue.parseDurationAsSeconds)
    var idempotencyWindow: Double?

    @Option(
        help: ArgumentHelp(
            "Deduplication key: merge this submission into a waiting task with the same key. Use {{payload.NAME}} to insert a payload field.",
            valueName: "key"))
    var unique: String?

    @Option(
        help: ArgumentHelp(
            "How to merge duplicates: keep the first payload, replace it, or append the new one to an array. (default: keep)",
            valueName: "keep|replace|append"))
    var onRepeat: String?

    @Option(
        help: ArgumentHelp(
            "With --on-repeat keep: merge submissions until the task starts, until it finishes, or for a duration. (default: start)",
            valueName: "start|end|duration"),
        transform: { (text: String) throws -> JSONValue in
            text == "start" || text == "end" ? .string(text) : .number(try OptionValue.parseDurationAsSeconds(text))
        })
    var uniqueUntil: JSONValue?

    @Option(
        help: .durationHelp("With --on-repeat replace: the longest time that new submissions can postpone the task."),
        transform: OptionValue.parseDurationAsSeconds)
    var uniqueAtMost: Double?

    @Option(
        help: ArgumentHelp(
            "With --on-repeat append: start the task once it has this many payloads.", valueName: "count"))
    var uniqueSize: Int?

    @Option(
        help: .durationHelp("With --on-repeat append: collect payloads in fixed time windows of this length."),
        transform: OptionValue.parseDurationAsSeconds)
    var uniqueAlign: Double?

    func validate() throws {
        guard unique == nil, uniqueFields.nilIfEmpty != nil else { return }
        throw ValidationError("--on-repeat and the --unique-* options require --unique KEY")
    }

    private var uniqueFields: JSONFields {
        var fields = JSONFields("key", unique)
        fields.add("on_repeat", onRepeat)
        fields.add("until", uniqueUntil)
        fields.add("at_most", uniqueAtMost)
        fields.add("size", uniqueSize)
        fields.add("align", uniqueAlign)
        return fields
    }

    func addFields(to task: inout JSONFields) {
        task.add("idempotency_key", idempotencyKey)
        task.add("idempotency_window", idempotencyWindow)
        task.add("unique", uniqueFields.nilIfEmpty)
    }
}
