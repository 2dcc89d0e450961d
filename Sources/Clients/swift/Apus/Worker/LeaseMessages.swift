import Foundation

/// The request body of `POST /api/leases`.
struct LeaseRequestBody: Encodable {
    var worker: String
    var taskTypes: [String]
    var queues: [String]
    var limit: Int
    var wait: Double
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

/// The response body of `POST /api/leases`. Each task is decoded separately, so that none can make the others unreadable.
struct LeaseResponseBody {
    struct StoppedLease: Decodable {
        var lease: String
        /// Why the attempt must stop: `cancelled`, `timeout` or `lost`.
        var reason: String
    }

    private(set) var leases: [GrantedLease] = []
    /// The leases whose task cannot be decoded, with the failure to report.
    private(set) var unreadable: [(lease: String, outcome: HandlerOutcome)] = []
    let stop: [StoppedLease]
    let outcomes: [OutcomesResponseBody.Acknowledgment]?

    init(_ data: Data) throws {
        guard let members = RawJSON(unchecked: data).members, let granted = members["leases"]?.elements else {
            throw Unavailable(reason: "the response to a lease request has no list of leases")
        }
        stop = try members["stop"]?.decode([StoppedLease].self) ?? []
        outcomes = try members["outcomes"]?.decode([OutcomesResponseBody.Acknowledgment]?.self)
        for members in granted.compactMap(\.members) {
            guard let lease = members["lease"]?.string else { throw Unavailable(reason: "a granted lease has no ID") }
            do {
                let task = try ReceivedTask(members["task"]?.members ?? [])
                leases.append(
                    GrantedLease(
                        lease: lease, task: task, isPrefetched: members["prefetched"]?.description == "true",
                        maxRunning: members["max_running"].flatMap { Int($0.description) }))
            } catch let error as DecodingError {
                let message = "the worker cannot read this task: \(error.description(root: "task"))"
                unreadable.append(
                    (lease, .failed(type: "invalid_task", message: message, isRetryable: true, after: nil)))
            }
        }
    }
}

struct GrantedLease: Sendable {
    let lease: String
    let task: ReceivedTask
    let isPrefetched: Bool
    /// Nil unless the task is suspected of crashing workers. See `RunLimit`.
    var maxRunning: Int?
}

/// A task as a worker receives it. The values of users remain JSON text until a handler needs them.
struct ReceivedTask: Sendable {
    let id: String
    let taskType: String
    let queue: String
    let attempt: Int
    let token: String
    let timeout: Double
    let metadata: [String: String]
    let payload: RawJSON?
    let checkpoint: RawJSON?
    let parents: [Parent.Summary]
    let awaited: [Parent.Summary]
    let hasPagedParents: Bool
    /// Whether a failure of this attempt is not retried.
    let isLastAttempt: Bool?
    /// Nil if the node runs version 1.3.
    let delivery: String?

    var isAtMostOnce: Bool { delivery == "at_most_once" }
    /// Whether it is certain that another worker may continue the task. Every attempt of an at-most-once task is its last.
    var isRepeatable: Bool { delivery.map { $0 == "at_least_once" } ?? (isLastAttempt == false) }

    /// Reads the members directly, because `JSONDecoder` would take a sixth of a worker's time for short tasks.
    init(_ members: [RawJSON.Member]) throws {
        func optional(_ name: String) -> RawJSON? { members[name].flatMap { $0 == .null ? nil : $0 } }
        func required<Value>(_ name: String, _ convert: (RawJSON) -> Value?) throws -> Value {
            if let value = members[name].flatMap(convert) { return value }
            throw DecodingError.dataCorrupted(.init(codingPath: [], debugDescription: "\(name) is missing or invalid"))
        }
        /// Returns nil for an empty array or object.
        func collection<Value: Decodable>(_ name: String) throws -> Value? {
            try optional(name).flatMap { $0.data.count > 2 ? try $0.decode(Value.self) : nil }
        }
        (id, taskType) = (try required("id", \.string), try required("task_type", \.string))
        (queue, token) = (try required("queue", \.string), try required("token", \.string))
        attempt = try required("attempt") { Int($0.description) }
        timeout = try required("timeout") { Double($0.description) }
        (payload, checkpoint) = (optional("payload"), optional("checkpoint"))
        metadata = try collection("metadata") ?? [:]
        (parents, awaited) = (try collection("parents") ?? [], try collection("awaited") ?? [])
        hasPagedParents = members["paged_parents"]?.description == "true"
        isLastAttempt = members["last_attempt"].flatMap { Bool($0.description) }
        delivery = members["delivery"]?.string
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
