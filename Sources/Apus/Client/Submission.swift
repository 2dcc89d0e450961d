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
        // A generated key is needed only while the request is retried, so it expires after 10 minutes. The default of
        // one day could exhaust a node's capacity of a few million keys.
        options.idempotencyWindow = idempotencyWindow ?? 600
        return options
    }
}

/// Builds the `Apus-Declared` header, which marks task types as declared in code. The cluster then accepts their tasks
/// before any worker has served them, but still rejects a type that was misspelled by hand.
enum DeclaredTypes {
    static func header<Parameters: TaskParameters>(declaring type: Parameters.Type) -> [String: String] {
        header(declaring: [type.taskType])
    }

    /// Returns the `Apus-Declared` header for the given task types, or no header if none needs declaring. Built-in
    /// `apus.` types are omitted, because they must not be declared.
    static func header(declaring types: Set<String>) -> [String: String] {
        let names = types.filter { !$0.hasPrefix("apus.") }.sorted().map(StructuredField.encodeString)
        return names.isEmpty ? [:] : ["Apus-Declared": names.joined(separator: ", ")]
    }

    /// Returns the task types that submitting `task` involves: its own type or, for a nested workflow, the types of the
    /// workflow's steps.
    static func taskTypes<Parameters: TaskParameters>(in task: Parameters) -> Set<String> {
        (task as? NestedWorkflow)?.types ?? [Parameters.taskType]
    }
}
