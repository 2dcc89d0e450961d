import ApusAPIModel

extension ProblemDocument {
    /// Formats the problem as an error message. Each invalid request field is shown under the name of the command-line
    /// option that set it, if there is one.
    func errorMessage(commandLineArguments: [String]) -> String {
        let options = Set(commandLineArguments.map { String($0.prefix { $0 != "=" }) })
        func optionName(forJSONPointer pointer: String) -> String {
            Self.candidateOptionNames(forJSONPointer: pointer).first(where: options.contains) ?? pointer
        }
        let code = " (HTTP \(status))"
        if errors.count == 1, let pointer = errors.first?.pointer, !pointer.isEmpty, detail.hasPrefix(pointer) {
            return optionName(forJSONPointer: pointer) + detail.dropFirst(pointer.count) + code
        }
        // For an unknown task type, omit the field error, because it only repeats the problem's `detail` text.
        let items = type.hasSuffix("unknown-task-type") ? [] : errors
        return (detail.isEmpty ? title : detail) + code
            + items.map {
                "\n  " + ($0.pointer.isEmpty ? "" : "\(optionName(forJSONPointer: $0.pointer)): ") + $0.detail
            }.joined()
    }

    /// Returns the names of the command-line options that may have set a request field or query parameter. Most options
    /// are named after their field: `--unique-at-most` sets `/unique/at_most`.
    private static func candidateOptionNames(forJSONPointer pointer: String) -> [String] {
        let field = String(pointer.dropFirst(pointer.hasPrefix("/task/") ? "/task/".count : 1))
        let renamed = [
            "max_retries": ["--retries"], "callback_url": ["--webhook", "--callback"], "interval": ["--every"],
            "task_type": ["--type"], "created_after": ["--since"], "created_before": ["--until"],
            "retry/backoff": ["--backoff"], "retry/base": ["--backoff-base"], "retry/max": ["--backoff-max"],
            "retry/jitter": ["--backoff-jitter"], "unique/key": ["--unique"], "unique/on_repeat": ["--on-repeat"],
            "expires_in": ["--expires"], "idempotency_key": ["--key"],
        ]
        // The plain field name is a candidate too, because `queues set` takes its settings as FIELD=VALUE.
        return (renamed[field] ?? []) + ["--" + field.replacing("_", with: "-").replacing("/", with: "-"), field]
    }
}
