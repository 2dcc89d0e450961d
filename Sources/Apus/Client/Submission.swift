import Foundation

/// A task as it is submitted: its fields beside each other.
struct Submission<Parameters: TaskParameters>: Encodable {
    private let parameters: Parameters
    private let options: TaskOptions

    private enum CodingKeys: String, CodingKey {
        case payload
        case taskType = "task_type"
    }

    init(_ parameters: Parameters, _ options: TaskOptions) {
        self.parameters = parameters
        self.options = options
    }

    func encode(to encoder: any Encoder) throws {
        try options.encode(to: encoder)
        var container = encoder.container(keyedBy: CodingKeys.self)
        try container.encode(Parameters.taskType, forKey: .taskType)
        try container.encode(parameters, forKey: .payload)
    }

    func json() throws -> Data { try JSON.encoder(hasTextDates: Parameters.hasTextDates).encode(self) }
}

extension TaskOptions {
    /// With a key at least of the library, so that a request can be repeated when its answer was lost.
    func withIdempotencyKey() -> TaskOptions {
        guard idempotencyKey == nil else { return self }
        var options = self
        options.idempotencyKey = UUID().uuidString
        // It serves to ask again, and nodes have room for some millions: a day for each would be too long.
        options.idempotencyWindow = idempotencyWindow ?? 600
        return options
    }
}

/// Says that a type is declared in code. So the cluster takes its tasks before any worker has served it, and still refuses a type that
/// somebody has misspelt by hand.
enum DeclaredTypes {
    static func header<Parameters: TaskParameters>(of type: Parameters.Type) -> [String: String] {
        header(of: [type.taskType])
    }

    /// The cluster's own types need none, and may have none.
    static func header(of types: Set<String>) -> [String: String] {
        let names = types.filter { !$0.hasPrefix("apus.") }.sorted().map(StructuredField.encodeString)
        return names.isEmpty ? [:] : ["Apus-Declared": names.joined(separator: ", ")]
    }

    /// The type of a task, or those in the workflow that it starts.
    static func types<Parameters: TaskParameters>(in task: Parameters) -> Set<String> {
        (task as? NestedWorkflow)?.types ?? [Parameters.taskType]
    }
}
