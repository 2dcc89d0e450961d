public import ApusPrimitives
package import ApusService

/// The response body of `POST /api/tasks/batch`: one result per task, in request order.
public struct BatchDocument: Hashable, Sendable, Decodable, JSONWritable {
    public enum Result: Hashable, Sendable {
        case accepted(TaskID)
        case rejected(ProblemDocument)
    }

    public var accepted: Int
    public var rejected: Int
    /// The lowest durability level among the accepted tasks: `replicated`, `degraded` or `local`. Nil if no task was
    /// accepted.
    public var durability: String?
    public var results: [Result]

    enum CodingKeys: String, CodingKey { case accepted, rejected, durability, results }

    public init(results: [Result], durability: String?) {
        self.results = results
        self.durability = durability
        accepted = results.count { if case .accepted = $0 { true } else { false } }
        rejected = results.count - accepted
    }

    public func write(to json: inout JSONWriter) {
        json.writeObject(keyedBy: CodingKeys.self) { object in
            object.writeMember(.accepted, accepted)
            object.writeMember(.rejected, rejected)
            object.writeMember(.durability, durability)
            object.writeMember(.results, results)
        }
    }
}

extension BatchDocument.Result: Decodable, JSONWritable {
    enum CodingKeys: String, CodingKey { case id, error }

    public init(from decoder: any Decoder) throws {
        let container = try decoder.container(keyedBy: CodingKeys.self)
        if let id = try container.decodeIfPresent(TaskID.self, forKey: .id) {
            self = .accepted(id)
        } else {
            self = .rejected(try container.decode(ProblemDocument.self, forKey: .error))
        }
    }

    public func write(to json: inout JSONWriter) {
        json.writeObject(keyedBy: CodingKeys.self) { object in
            switch self {
            case .accepted(let id): object.writeMember(.id, id)
            case .rejected(let problem): object.writeMember(.error, problem)
            }
        }
    }
}

extension Schemas {
    package static let batchResult = object([
        "accepted": count, "rejected": count,
        "durability": described(
            nullable(stringEnum(["replicated", "degraded", "local"])),
            "The lowest durability level among the accepted tasks."),
        "results": array([
            "oneOf": [object(["id": uuid]), object(["error": reference(toSchema: "Problem")])],
            "description": "One entry per task, in request order. Error pointers are relative to the task.",
        ]),
    ])
}
