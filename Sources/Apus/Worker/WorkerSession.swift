import Foundation
import Logging

/// The work of a worker from its start to its end: asks for tasks, keeps their leases, runs them, and says how they ended.
actor WorkerSession {
    private struct RunningAttempt {
        let task: String
        let work: Task<Void, Never>
        /// When its attempt is over, though the handler may go on.
        var deadline: ContinuousClock.Instant
        /// Somebody else has the task by now; its handler still takes a slot.
        var isLost = false
        var hasReturned = false
        var isReportedStuck = false
    }

    private struct PendingOutcome {
        let lease: String
        let json: Data
        /// Says only that the cluster did not take the real one.
        var reportsRejection = false
    }

    private let worker: Worker
    private let descriptor: WorkerDescriptor
    private var logger: Logger { worker.logger }
    /// What one request may bring: less than a node reads, so that one large result does not hold up the others.
    private static let maxOutcomesPerRequest = 100
    private static let maxBytesPerRequest = 4 << 20
    /// After `shutdownTimeout`, to say what has become of the last tasks.
    private static let finalReportTimeout = Duration.seconds(2)
    /// A handler that goes on for longer after its attempt is stuck.
    private static let stuckHandlerThreshold = Duration.seconds(10)

    /// By lease. What has ended stays until a node has its outcome.
    private var running: [String: RunningAttempt] = [:]
    private var outcomes: [PendingOutcome] = []
    private var isReporting = false
    private var shutdownDeadline: ContinuousClock.Instant?
    private let stopFlag = AtomicFlag()
    private var leaseRequest: Task<Data, any Error>?
    private var outcomeRequest: Task<Data, any Error>?

    init(of worker: Worker) {
        self.worker = worker
        descriptor = WorkerDescriptor(of: worker)
    }

    func stop() {
        if shutdownDeadline == nil {
            let end = ContinuousClock.now + worker.shutdownTimeout
            shutdownDeadline = end
            stopFlag.set()
            // A session does not keep to each time limit when a node stands still.
            Task {
                await Task.sleepUnlessCancelled(for: end - .now)
                leaseRequest?.cancel()
                await Task.sleepUnlessCancelled(for: Self.finalReportTimeout)
                outcomeRequest?.cancel()
            }
        }
        // What may be on its way in an answer is given to others at once: the next request does not name it.
        leaseRequest?.cancel()
    }

    /// - Throws: `Refused` if the cluster does not take the worker as it is.
    func run() async throws {
        logger.info(
            "worker started", metadata: ["worker": "\(descriptor.name)", "types": "\(worker.handlers.taskTypes)"])
        var backoff = Duration.milliseconds(50)
        while true {
            let holding = running.filter { !$0.value.isLost }.map(\.key)
            if let shutdownDeadline, holding.isEmpty || .now >= shutdownDeadline {
                return await releaseLeasesAndStop(holding)
            }
            do {
                let response = try await requestLeases(holding: holding)
                backoff = .milliseconds(50)
                for stopped in response.stop {
                    guard var attempt = running[stopped.lease] else { continue }
                    attempt.work.cancel()
                    attempt.deadline = min(attempt.deadline, .now)
                    attempt.isLost = attempt.isLost || stopped.reason != "cancelled"
                    running[stopped.lease] = attempt
                }
                for leased in response.leases { startAttempt(leased) }
            } catch is CancellationError {
                continue
            } catch let error as Refused {
                throw error
            } catch {
                logger.warning("cannot lease tasks; will retry", metadata: ["reason": "\(error)"])
                await Task.sleepUnlessCancelled(for: backoff * Double.random(in: 0.5...1))
                backoff = min(.seconds(2), backoff * 2)
            }
        }
    }

    private func requestLeases(holding: [String]) async throws -> LeaseResponseBody {
        let capacity = shutdownDeadline == nil ? worker.slots - (running.count - holding.count) : 0
        // A node notices by itself that a slot becomes free, if the outcome is told to the same one.
        let leaseRequest = try startLeaseRequest(
            holding, capacity: capacity, wait: shutdownDeadline != nil ? 1 : holding.count >= capacity ? 5 : 20)
        self.leaseRequest = leaseRequest
        defer { self.leaseRequest = nil }
        return try LeaseResponseBody(try await leaseRequest.value, for: worker.handlers)
    }

    private func startLeaseRequest(_ holding: [String], capacity: Int, wait: Int) throws -> Task<Data, any Error> {
        let requestBody = LeaseRequestBody(
            worker: descriptor.name, taskTypes: worker.handlers.taskTypes, queues: worker.queues, limit: capacity,
            wait: wait,
            leaseSeconds: worker.leaseDuration.seconds, holding: holding)
        let body = try JSONEncoder().encode(requestBody)
        let headers = ["Apus-Worker": descriptor.headerValue(stuck: countStuckHandlers())]
        return Task { [worker] in
            try await worker.nodes.sendOnce("POST", "/api/leases", body, headers: headers, within: .seconds(wait + 10))
        }
    }

    /// The cluster takes the worker off its list at once, and what was on its way to it is ready again.
    private func deregister() async {
        guard let last = try? startLeaseRequest([], capacity: 0, wait: 0) else { return }  // Dropped: texts can always be written.
        let timer = Task {
            await Task.sleepUnlessCancelled(for: Self.finalReportTimeout / 2)
            last.cancel()
        }
        _ = await last.result  // Without it the cluster notices by itself, seconds later.
        timer.cancel()
    }

    private func startAttempt(_ leased: LeaseResponseBody.GrantedLease) {
        running[leased.lease] = RunningAttempt(
            task: leased.task.id,
            work: Task { [self] in
                let end = await leased.run(at: worker.nodes, logger, stopFlag: stopFlag)
                running[leased.lease]?.hasReturned = true
                enqueueOutcome(leased.lease, end)
            }, deadline: .now + .seconds(leased.task.timeout))
    }

    /// Nothing can end a handler that does not look whether it is cancelled: the log names it, and lists of workers count it.
    private func countStuckHandlers() -> Int {
        let stuck = running.filter { !$0.value.hasReturned && $0.value.deadline + Self.stuckHandlerThreshold < .now }
        for (lease, attempt) in stuck where !attempt.isReportedStuck {
            running[lease]?.isReportedStuck = true
            logger.error(
                "a handler is still running after its attempt ended, and keeps its slot until it returns",
                metadata: ["task": "\(attempt.task)"])
        }
        return stuck.count
    }

    // MARK: Outcomes

    private func enqueueOutcome(_ lease: String, _ handlerOutcome: HandlerOutcome) {
        outcomes.append(PendingOutcome(lease: lease, json: handlerOutcome.encoded(lease: lease)))
        guard !isReporting else { return }
        isReporting = true
        Task { await reportOutcomes() }
    }

    /// One at least.
    private func nextOutcomes(upTo limit: Int) -> [PendingOutcome] {
        var bytes = 0
        let fitting = outcomes.prefix(limit).prefix { outcome in
            bytes += outcome.json.count
            return bytes <= Self.maxBytesPerRequest
        }
        return Array(outcomes.prefix(max(1, fitting.count)))
    }

    /// Tells how attempts ended, as many at once as there are, until somebody has each of them.
    private func reportOutcomes() async {
        var backoff = Duration.milliseconds(50)
        var limit = Self.maxOutcomesPerRequest
        while !outcomes.isEmpty {
            let batch = nextOutcomes(upTo: limit)
            let body = Data.jsonArray(of: batch.map(\.json))
            let outcomeRequest = Task { [worker] in
                try await worker.nodes.sendOnce(
                    "POST", "/api/leases/outcomes", body, headers: [:], within: .seconds(30))
            }
            self.outcomeRequest = outcomeRequest
            do {
                let acknowledgments = try JSONDecoder().decode(
                    OutcomesResponseBody.self, from: try await outcomeRequest.value
                ).outcomes
                let acknowledged = Set(acknowledgments.filter { $0.error == nil }.map(\.lease))
                outcomes.removeAll { acknowledged.contains($0.lease) }
                for lease in acknowledged { running[lease] = nil }
                backoff = .milliseconds(50)
                if acknowledged.count == batch.count { continue }
            } catch let error as Refused {
                logger.error("the cluster rejected task results", metadata: ["reason": "\(error)"])
                // One of them is wrong, and the others are not: each of them goes alone.
                if batch.count == 1 { handleRejectedOutcome(batch[0], error) }
                limit = batch.count == 1 ? Self.maxOutcomesPerRequest : 1
                continue
            } catch {
                logger.warning("cannot report task results; will retry", metadata: ["reason": "\(error)"])
                if let shutdownDeadline, .now >= shutdownDeadline + Self.finalReportTimeout { break }
            }
            await Task.sleepUnlessCancelled(for: backoff * Double.random(in: 0.5...1))
            backoff = min(.seconds(2), backoff * 2)
        }
        isReporting = false
    }

    /// The task has to end all the same, and its slot to become free.
    private func handleRejectedOutcome(_ outcome: PendingOutcome, _ error: Refused) {
        outcomes.removeFirst()
        guard !outcome.reportsRejection else {
            running[outcome.lease] = nil
            return
        }
        let handlerOutcome = HandlerOutcome.failed(
            type: "result_refused", message: error.detail, isRetryable: false, after: nil)
        outcomes.insert(
            PendingOutcome(
                lease: outcome.lease, json: handlerOutcome.encoded(lease: outcome.lease), reportsRejection: true), at: 0
        )
    }

    /// Handlers that do not end in time: their tasks go to others now, and not only when their leases are over.
    private func releaseLeasesAndStop(_ holding: [String]) async {
        for lease in holding {
            running[lease]?.work.cancel()
            enqueueOutcome(lease, .released)
        }
        while isReporting { await Task.sleepUnlessCancelled(for: .milliseconds(20)) }
        await deregister()
        logger.info("worker stopped", metadata: ["worker": "\(descriptor.name)", "left": "\(holding.count)"])
    }
}
