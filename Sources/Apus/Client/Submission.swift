import Foundation

/// The request body of a task submission: the type, payload and options in one flat JSON object.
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

    func encodedJSON() throws -> Data { try JSON.encoder(hasTextDates: Parameters.hasTextDates).encode(self) }
}

extension TaskOptions {
    /// Returns the options with a generated idempotency key if they have none, so that a request can be retried after a
    /// lost response.
    func withIdempotencyKey() -> TaskOptions {
        guard idempotencyKey == nil else { return self }
        var options = self
        options.idempotencyKey = UUID().uuidString
        // The key is needed only for retries. Nodes can hold a few million keys, so keeping each for a day would be too
        // long.
        options.idempotencyWindow = idempotencyWindow ?? 600
        return options
    }
}

/// Builds the `Apus-Declared` header, which marks task types as declared in code. The cluster then accepts their tasks
/// before any worker has served them, but still rejects a type that was misspelled by hand.
enum DeclaredTypes {
    static func header<Parameters: TaskParameters>(of type: Parameters.Type) -> [String: String] {
        header(of: [type.taskType])
    }

    /// Returns the header for these types. Built-in `apus.` types are omitted, because they must not be declared.
    static func header(of types: Set<String>) -> [String: String] {
        let names = types.filter { !$0.hasPrefix("apus.") }.sorted().map(StructuredField.encodeString)
        return names.isEmpty ? [:] : ["Apus-Declared": names.joined(separator: ", ")]
    }

    /// Returns the type of a task, or the types in the nested workflow that it starts.
    static func taskTypes<Parameters: TaskParameters>(in task: Parameters) -> Set<String> {
        (task as? NestedWorkflow)?.types ?? [Parameters.taskType]
    }
}
