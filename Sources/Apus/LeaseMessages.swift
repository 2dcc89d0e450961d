import Foundation

/// Body of `POST /api/leases`.
struct LeaseWish: Encodable {
    var worker: String
    var taskTypes: [String]
    var queues: [String]
    var limit: Int
    var wait: Int
    var leaseSeconds: Double
    var holding: [String]

    private enum CodingKeys: String, CodingKey {
        case worker, queues, wait, holding
        case taskTypes = "task_types"
        case limit = "max"
        case leaseSeconds = "lease_seconds"
    }
}

/// Its answer. The payloads of tasks are read by the handlers that are to have them.
struct LeaseAnswer: Decodable {
    struct Leased: Decodable {
        var lease: String
        var task: LeasedTask
    }

    struct Stopped: Decodable {
        var lease: String
        /// `cancelled`, `timeout` or `lost`.
        var reason: String
    }

    var leases: [Leased]
    var stop: [Stopped]

    /// The `Handlers`, in the decoder's `userInfo`.
    fileprivate static let handlers = JSON.userKey("handlers")

    init(_ data: Data, for handlers: Handlers) throws {
        let decoder = JSON.decoder()
        decoder.userInfo[Self.handlers] = handlers
        decoder.userInfo[JSON.textDates] = Flag()
        self = try decoder.decode(LeaseAnswer.self, from: data)
    }
}

struct LeasedTask: Decodable {
    let id: String
    let taskType: String
    let queue: String
    let attempt: Int
    let token: String
    let timeout: Double
    let metadata: [String: String]
    let parents: [Parent.Outline]
    let awaited: [Parent.Outline]
    let hasPagedParents: Bool
    /// JSON; empty: none.
    let checkpoint: Data
    /// Fails if the payload is not what the handler takes.
    let call: Result<Call, any Error>
    /// Nil: there is no handler for it.
    let kind: Handlers.Kind?
    /// Whether who submitted it writes dates as texts.
    let hasTextDates: Bool

    var isReadable: Bool { if case .success = call { true } else { false } }

    typealias Call = @Sendable (TaskContext) async throws -> any Codable & Sendable

    private enum CodingKeys: String, CodingKey {
        case id, queue, attempt, token, timeout, metadata, payload, checkpoint, parents, awaited
        case hasPagedParents = "paged_parents"
        case taskType = "task_type"
    }

    init(from decoder: any Decoder) throws {
        let container = try decoder.container(keyedBy: CodingKeys.self)
        id = try container.decode(String.self, forKey: .id)
        taskType = try container.decode(String.self, forKey: .taskType)
        queue = try container.decode(String.self, forKey: .queue)
        attempt = try container.decode(Int.self, forKey: .attempt)
        token = try container.decode(String.self, forKey: .token)
        timeout = try container.decode(Double.self, forKey: .timeout)
        metadata = try container.decode([String: String].self, forKey: .metadata)
        parents = try container.decode([Parent.Outline].self, forKey: .parents)
        awaited = try container.decodeIfPresent([Parent.Outline].self, forKey: .awaited) ?? []
        hasPagedParents = try container.decodeIfPresent(Bool.self, forKey: .hasPagedParents) ?? false
        let saved = try container.decodeIfPresent(AnyJSON.self, forKey: .checkpoint)
        checkpoint = try saved.map { try JSON.encoder().encode($0) } ?? Data()
        let handlers = decoder.userInfo[LeaseAnswer.handlers] as? Handlers
        kind = handlers?.kinds[taskType]
        guard let handlers, let kind else {
            call = .failure(PermanentError("no handler is registered for task type \"\(taskType)\""))
            hasTextDates = false
            return
        }
        let dates = decoder.userInfo[JSON.textDates] as? Flag
        dates?.clear()
        call = Result {
            let parameters = try kind.read(try container.superDecoder(forKey: .payload))
            let run = handlers.call(kind)
            return { context in try await run(parameters, context) }
        }
        hasTextDates = dates?.isSet == true
    }
}

/// Answer of `POST /api/leases/outcomes`.
struct VerdictAnswer: Decodable {
    struct Verdict: Decodable {
        struct Problem: Decodable { var detail: String }
        var lease: String
        /// Nobody knows yet what becomes of it.
        var error: Problem?
    }
    var outcomes: [Verdict]
}
