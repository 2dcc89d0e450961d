import ApusAPIModel
import ApusPrimitives
import Foundation
import Synchronization

@testable import ApusClientCommands

/// Continuously submits tasks to every node, regardless of faults, and records which tasks were accepted.
///
/// Each task is a short `sleep` that logs its start. Tasks are sent in batches of four, and keep about half the slots
/// of three nodes busy. A request without a response may or may not have been accepted, so it is counted but not
/// checked.
final class LoadGenerator: Sendable {
    private let cluster: LocalCluster
    private let state = Mutex(State())

    private struct State {
        var accepted: [TaskID] = []
        /// The first outcome observed for each task. Every later observation must match it.
        var observedOutcomes: [TaskID: TaskDocument] = [:]
        var contradictions: [String] = []
        var counts: [String: Int] = [:]
        var isStopped = false
    }

    init(_ cluster: LocalCluster) { self.cluster = cluster }

    /// Generates load while `body` runs, waits for requests in flight, and returns the result of `body`.
    func run<Value>(during body: () async throws -> Value) async throws -> Value {
        try await withThrowingTaskGroup(of: Void.self) { group in
            for node in cluster.nodes {
                group.addTask { await self.submitContinuously(to: node) }
                group.addTask { await self.pollOutcomes(at: node) }
            }
            do {
                let value = try await body()
                stop()
                try await group.waitForAll()
                return value
            } catch {
                stop()
                throw error
            }
        }
    }

    private func stop() { state.withLock { $0.isStopped = true } }
    private var isStopped: Bool { state.withLock { $0.isStopped } }

    var accepted: [TaskID] { state.withLock { $0.accepted } }
    /// Descriptions of tasks for which two different outcomes were observed.
    var contradictions: [String] { state.withLock { $0.contradictions } }
    var observedOutcomes: [TaskID: TaskDocument] { state.withLock { $0.observedOutcomes } }
    var summary: String {
        state.withLock { state in
            state.counts.sorted { $0.key < $1.key }.map { "\($0.key) \($0.value)" }.joined(separator: ", ")
        }
    }

    /// The kinds of observed responses that neither a healthy node nor a starting node should return.
    var unexpectedResponses: [String] {
        state.withLock { $0.counts.keys.filter { !["accepted", "not answered", "not ready"].contains($0) }.sorted() }
    }
    /// The number of requests that reached a node that was listening but had not joined yet.
    var unreadyCount: Int { state.withLock { $0.counts["not ready"] ?? 0 } }

    // MARK: Submitting

    private static let sleepMilliseconds = 60
    private static let batch: [UInt8] = {
        let task =
            #"{"task_type": "sleep", "payload": {"milliseconds": \#(sleepMilliseconds), "count_file": "runs.txt"}}"#
        return Array(("[" + Array(repeating: task, count: 4).joined(separator: ",") + "]").utf8)
    }()

    private func submitContinuously(to node: TestNode) async {
        while !isStopped {
            let kind: String
            do {
                let response = try await ClusterClient.send(
                    .post, "/api/tasks/batch", to: node.url, body: Self.batch, timeout: .seconds(5))
                if (200..<300).contains(response.status) {
                    var ids: [TaskID] = []
                    var rejection = "refused without a reason"
                    for result in try response.decodeSuccessBody(as: BatchDocument.self).results {
                        switch result {
                        case .accepted(let id): ids.append(id)
                        case .rejected(let problem):
                            rejection = problem.status == 503 ? "not ready" : "refused: \(problem.detail)"
                        }
                    }
                    state.withLock { $0.accepted += ids }
                    kind = ids.isEmpty ? rejection : "accepted"
                } else {
                    kind = "answered \(response.status)"
                }
            } catch {
                kind = "not answered"
            }
            state.withLock { $0.counts[kind, default: 0] += 1 }
            // Pause between requests, and back off longer after a failure.
            let pause = Duration.milliseconds(kind == "accepted" ? 80 : 150)
            // Cancellation only occurs when the load is stopping.
            try? await Task.sleep(for: pause)
        }
    }

    // MARK: Checking outcomes

    private func pollOutcomes(at node: TestNode) async {
        while !isStopped {
            if let id = state.withLock({ $0.accepted.suffix(200).randomElement() }) {
                // Failed requests are ignored, because polling continues anyway.
                let task = try? await ClusterClient.send(
                    .get, "/api/tasks/\(id)", to: node.url, timeout: .seconds(5)
                ).decodeSuccessBody(as: TaskDocument.self)
                if let task, isFinalStatus(task.status) { recordOutcome(task, source: node.name) }
            }
            try? await Task.sleep(for: .milliseconds(100))
        }
    }

    /// Records an outcome, or records a contradiction if it differs from the first outcome observed for the task.
    func recordOutcome(_ task: TaskDocument, source: String) {
        state.withLock { state in
            if let before = state.observedOutcomes[task.id] {
                guard !isSameOutcome(before, task) else { return }
                state.contradictions.append(
                    "\(task.id): first \(describeOutcome(before)), then, by \(source), \(describeOutcome(task))")
            } else {
                state.observedOutcomes[task.id] = task
            }
        }
    }
}

func isSameOutcome(_ one: TaskDocument, _ other: TaskDocument) -> Bool {
    one.status == other.status && one.finishedAt == other.finishedAt && one.worker == other.worker
        && one.result == other.result && one.attempt == other.attempt
}

func describeOutcome(_ task: TaskDocument) -> String {
    "\(task.status) at \(task.finishedAt?.milliseconds ?? 0) by \(task.worker ?? "-"), attempt \(task.attempt), "
        + "interruptions \(task.interruptions), discarded \(task.duplicatesDiscarded)"
}
