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

    func encodedJSON() throws -> Data { try JSON.encode(self, hasTextDates: Parameters.hasTextDates) }
}

extension TaskOptions {
    /// Returns the options with a generated idempotency key if they have none, so that a request can be retried after a
    /// lost response.
    func withIdempotencyKey(_ generate: () -> String? = { nil }) -> TaskOptions {
        guard idempotencyKey == nil else { return self }
        var options = self
        options.idempotencyKey = generate() ?? UUID().uuidString
        // A generated key is needed only while the client retries the request, so the key expires after 10 minutes.
        // With the default of one day, generated keys could fill the node, which stores only a few million idempotency
        // keys.
        options.idempotencyWindow = idempotencyWindow ?? 600
        return options
    }
}

/// Builds the `Apus-Declared` request header, which lists the task types that the submitting program defines in code.
/// The cluster accepts tasks of a listed type even if no worker has served that type yet. An unknown type that is not
/// listed, such as a name mistyped by hand, is still rejected.
enum DeclaredTypes {
    static func header<Parameters: TaskParameters>(declaring type: Parameters.Type) -> [String: String] {
        header(declaring: [type.taskType])
    }

    /// Returns the `Apus-Declared` header for the given task types, or no header if none needs declaring. Built-in
    /// `apus.` types are omitted, because they must not be declared.
    static func header(declaring types: Set<String>) -> [String: String] {
        let names = types.filter { !$0.hasPrefix("apus.") }.sorted().map(StructuredFieldWriter.encodeString)
        return names.isEmpty ? [:] : ["Apus-Declared": names.joined(separator: ", ")]
    }

    /// Returns the task types that submitting `task` involves: its own type or, for a nested workflow, the types of the
    /// workflow's steps.
    static func taskTypes<Parameters: TaskParameters>(in task: Parameters) -> Set<String> {
        (task as? NestedWorkflow)?.types ?? [Parameters.taskType]
    }
}
