import ApusPrimitives
import ArgumentParser
import Foundation

/// Which tasks are meant: all that is given has to fit.
struct TaskFilter: ParsableArguments {
    @Option(help: "Only these: pending, processing, completed ... (separated by commas)")
    var status: String?

    @Option(help: "Only this queue.")
    var queue: String?

    @Option(help: "Only this task type.")
    var type: String?

    @Option(help: "Only the tasks of this schedule.")
    var schedule: String?

    @Option(help: "Only those with this in their metadata, KEY=VALUE. Can be given several times.")
    var metadata: [String] = []

    @Option(help: "Only those with this in their type, queue, id, error, metadata, workflow or keys.")
    var text: String?

    @Option(
        help: ArgumentHelp(
            "Only those that wait for this reason: \(WaitReason.allCases.map(\.name).joined(separator: ", "))."))
    var waiting: String?

    func validate() throws {
        if let wrong = metadata.first(where: { !$0.dropFirst().contains("=") }) {
            throw ValidationError("--metadata takes KEY=VALUE, such as customer=7, got \"\(wrong)\".")
        }
    }

    /// As `/api/tasks` takes it.
    var query: [URLQueryItem] {
        let fields = [
            ("status", status), ("queue", queue), ("task_type", type), ("schedule", schedule), ("text", text),
            ("waiting", waiting),
        ]
        return fields.compactMap { name, value in value.map { URLQueryItem(name: name, value: $0) } }
            + metadata.map { text in
                let key = text.prefix { $0 != "=" }
                return URLQueryItem(name: "metadata.\(key)", value: String(text.dropFirst(key.count + 1)))
            }
    }
}

extension URLComponents {
    /// As a request has it. Foundation leaves the plus sign, which servers take for a space.
    var target: String { (string ?? path).replacing("+", with: "%2B") }
}
