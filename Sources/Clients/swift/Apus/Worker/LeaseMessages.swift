import Foundation

/// The request body of `POST /api/leases`.
struct LeaseRequestBody: Encodable {
    var worker: String
    var taskTypes: [String]
    var queues: [String]
    var limit: Int
    var wait: Int
    var leaseSeconds: Double
    /// Nil only in the request that ends an earlier one.
    var holding: [String]?

    private enum CodingKeys: String, CodingKey {
        case worker, queues, wait, holding
        case taskTypes = "task_types"
        case limit = "max"
        case leaseSeconds = "lease_seconds"
    }
}

/// The response body of `POST /api/leases`. Each payload is decoded with the type that its handler registered.
struct LeaseResponseBody: Decodable {
    struct GrantedLease: Decodable {
        var lease: String
        var task: LeasedTask
        var prefetched: Bool?
    }

    struct StoppedLease: Decodable {
        var lease: String
        /// Why the attempt must stop: `cancelled`, `timeout` or `lost`.
        var reason: String
    }

    var leases: [GrantedLease]
    var stop: [StoppedLease]
    var outcomes: [OutcomesResponseBody.Acknowledgment]?

    /// The key of the `Handlers` in the decoder's `userInfo`.
    fileprivate static let handlersKey = JSON.userInfoKey(named: "handlers")

    init(_ data: Data, for handlersKey: Handlers) throws {
        let decoder = JSON.decoder()
        decoder.userInfo[Self.handlersKey] = handlersKey
        decoder.userInfo[JSON.textDatesKey] = AtomicFlag()
        self = try decoder.decode(LeaseResponseBody.self, from: data)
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
    let parents: [Parent.Summary]
    let awaited: [Parent.Summary]
    let hasPagedParents: Bool
    /// False if the node runs a release that does not say.
    let isAtMostOnce: Bool
    /// The checkpoint as JSON. Empty if there is none.
    let checkpoint: Data
    /// A closure that calls the task's handler with the decoded payload. Holds an error instead if the task type has no
    /// handler or the payload cannot be decoded.
    let invocation: Result<Invocation, any Error>
    /// The handler registration for the task's type. Nil if there is none.
    let registration: Handlers.Registration?
    /// Whether the submitter encoded the payload's dates as RFC 3339 strings instead of numbers.
    let hasTextDates: Bool

    var isDecodable: Bool { if case .success = invocation { true } else { false } }

    typealias Invocation = @Sendable (TaskContext) async throws -> any Codable & Sendable

    private enum CodingKeys: String, CodingKey {
        case id, queue, attempt, token, timeout, metadata, payload, checkpoint, parents, awaited, delivery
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
        parents = try container.decode([Parent.Summary].self, forKey: .parents)
        awaited = try container.decodeIfPresent([Parent.Summary].self, forKey: .awaited) ?? []
        hasPagedParents = try container.decodeIfPresent(Bool.self, forKey: .hasPagedParents) ?? false
        isAtMostOnce = try container.decodeIfPresent(String.self, forKey: .delivery) == "at_most_once"
        let saved = try container.decodeIfPresent(AnyJSON.self, forKey: .checkpoint)
        checkpoint = try saved.map { try JSON.encoder().encode($0) } ?? Data()
        let handlers = decoder.userInfo[LeaseResponseBody.handlersKey] as? Handlers
        registration = handlers?.registrations[taskType]
        guard let handlers, let registration else {
            invocation = .failure(PermanentError("no handler is registered for task type \"\(taskType)\""))
            hasTextDates = false
            return
        }
        let dates = decoder.userInfo[JSON.textDatesKey] as? AtomicFlag
        dates?.clear()
        invocation = Result {
            let parameters = try registration.decode(try container.superDecoder(forKey: .payload))
            let run = handlers.handlerWithMiddleware(for: registration)
            return { context in try await run(parameters, context) }
        }
        hasTextDates = dates?.isSet == true
    }
}

/// The response body of `POST /api/leases/outcomes`.
struct OutcomesResponseBody: Decodable {
    struct Acknowledgment: Decodable {
        struct Problem: Decodable { var detail: String }
        var lease: String
        /// The reason why the cluster could not confirm the outcome yet, in which case the worker reports the outcome
        /// again. Nil if the outcome was acknowledged.
        var error: Problem?
    }
    var outcomes: [Acknowledgment]
}
