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
                let task = try (members["task"] ?? .null).decode(LeasedTask.self)
                leases.append(
                    GrantedLease(lease: lease, task: task, isPrefetched: members["prefetched"]?.description == "true"))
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
    let task: LeasedTask
    let isPrefetched: Bool
}

/// A task as a worker receives it. The values of users remain JSON text until a handler needs them.
struct LeasedTask: Decodable, Sendable {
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
    let awaited: [Parent.Summary]?
    let hasPagedParents: Bool?
    /// Whether a failure of this attempt is not retried.
    let isLastAttempt: Bool?
    /// Nil if the node runs version 1.3.
    private let delivery: String?

    var isAtMostOnce: Bool { delivery == "at_most_once" }
    /// Whether it is certain that another worker may continue the task. Every attempt of an at-most-once task is its last.
    var isRepeatable: Bool { delivery.map { $0 == "at_least_once" } ?? (isLastAttempt == false) }

    private enum CodingKeys: String, CodingKey {
        case id, queue, attempt, token, timeout, metadata, payload, checkpoint, parents, awaited, delivery
        case hasPagedParents = "paged_parents"
        case isLastAttempt = "last_attempt"
        case taskType = "task_type"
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
