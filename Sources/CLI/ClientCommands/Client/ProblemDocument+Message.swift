import ApusAPIModel
import ApusPrimitives

extension ProblemDocument {
    /// Formats the problem as an error message. Request fields are named after the options in `arguments` that set
    /// them.
    func message(arguments: [String]) -> String {
        let options = Set(arguments.map { String($0.prefix { $0 != "=" }) })
        func optionName(forJSONPointer pointer: String) -> String {
            Self.optionNames(for: pointer).first(where: options.contains) ?? pointer
        }
        let code = " (HTTP \(status))"
        if errors.count == 1, let pointer = errors.first?.pointer, !pointer.isEmpty, detail.hasPrefix(pointer) {
            return optionName(forJSONPointer: pointer) + detail.dropFirst(pointer.count) + code
        }
        // The field error of an unknown task type only repeats the detail.
        let items = type.hasSuffix("unknown-task-type") ? [] : errors
        return (detail.isEmpty ? title : detail) + code
            + items.map {
                "\n  " + ($0.pointer.isEmpty ? "" : "\(optionName(forJSONPointer: $0.pointer)): ") + $0.detail
            }.joined()
    }

    /// Returns the options that may have set a field or query parameter. Most are named after the field:
    /// `/unique/at_most` is `--unique-at-most`.
    private static func optionNames(for pointer: String) -> [String] {
        let field = String(pointer.dropFirst(pointer.hasPrefix("/task/") ? "/task/".count : 1))
        let renamed = [
            "max_retries": ["--retries"], "callback_url": ["--webhook", "--callback"], "interval": ["--every"],
            "task_type": ["--type"], "created_after": ["--since"], "created_before": ["--until"],
            "retry/backoff": ["--backoff"], "retry/base": ["--backoff-base"], "retry/max": ["--backoff-max"],
            "retry/jitter": ["--backoff-jitter"], "unique/key": ["--unique"], "unique/on_repeat": ["--on-repeat"],
            "expires_in": ["--expires"], "idempotency_key": ["--key"],
        ]
        // `queues set` takes the field itself, as FIELD=VALUE.
        return (renamed[field] ?? []) + ["--" + field.replacing("_", with: "-").replacing("/", with: "-"), field]
    }
}
