import Foundation
import Logging

/// The main loop of a worker: requests tasks, renews their leases, runs their handlers, and reports their outcomes.
///
/// If tasks are short, the next lease request waits until a slot is free or few prefetched tasks are left, and carries the
/// outcomes up to then. Later outcomes are reported in separate requests, because the lease request may be waiting for
/// tasks. The session follows the shutdown protocol in WorkerProtocol.md.
///
/// The session has its own connections, and runs no user code on its thread, so handlers cannot delay lease renewal.
actor WorkerSession {
    private struct RunningAttempt {
        let task: String
        /// What to report if the worker stops before the handler returns.
        let interruption: HandlerOutcome
        /// Set when the cluster has timed the attempt out. Nil unless the worker captures logs.
        let timeoutFlag: AtomicFlag?
        let work: Task<Void, Never>
        /// The time at which the attempt times out or, if the attempt was stopped, the time of the stop. The handler
        /// may keep running after this time.
        var deadline: ContinuousClock.Instant
        /// True if the lease was lost, or its time to stop after a timeout is over. The handler still occupies a slot.
        var isLost = false
        var hasReturned = false
        var isReportedStuck = false
    }

    private struct Linger {
        /// The leases of the last response that have not finished.
        var leases: Set<String>
        var isWaitingForSlot = true
        /// Whether a task that was not prefetched has finished. Its outcome may be urgent, or hold a limit.
        var hasUrgentOutcome = false
        var timer: Task<Void, Never>?
    }

    private let worker: Worker
    private let descriptor: WorkerDescriptor
    private let nodes: HTTPTransport
    private let runner: AttemptRunner
    private let executor: HandlerExecutor
    private let runLimit: RunLimit
    private var logger: Logger { worker.logger }
    /// The maximum number of outcomes in one request. This limit and `maxBytesPerRequest` are below the node's limits,
    /// so that one large result does not delay other outcomes.
    private static let maxOutcomesPerRequest = 200
    private static let maxBytesPerRequest = 4 << 20
    /// The maximum number of leases that a node lets one worker hold.
    private static let maxLeases = 1000
    /// Extra time after `shutdownTimeout` for reporting the last outcomes.
    private static let finalReportTimeout = Duration.seconds(2)
    /// A handler that keeps running this long after its attempt's deadline counts as stuck.
    private static let stuckHandlerThreshold = Duration.seconds(10)
    /// How long the outcome of a task that was not prefetched waits for the next lease request.
    private static let urgentOutcomeDelay = Duration.milliseconds(25)
    /// How long the next lease request waits for attempts that have just started, once a slot is free.
    private static let lingerTime = Duration.milliseconds(2)

    /// How often a session checks the `RunLimit`, which other sessions change too.
    private static let runLimitInterval = Duration.milliseconds(10)

    /// The range of seconds that a node has to respond once the `wait` of a lease request is over.
    private static let responseTimes = 3.0...10.0
    /// The range of seconds that a node has to record outcomes. The time doubles after each failure.
    private static let reportTimes = 10.0...60.0

    /// How long a stopping worker waits for the response to its last request for tasks, and how often it asks for it.
    private static let lastResponseTimeout = Duration.seconds(5)
    private static let endPollInterval = Duration.milliseconds(250)

    /// The attempts of this worker, keyed by lease. A finished attempt stays until a node has acknowledged its outcome.
    private var running: [String: RunningAttempt] = [:] {
        didSet { runLimit.setAttemptCount(running.count - lostCount, of: ObjectIdentifier(self)) }
    }
    /// The number of attempts in `running` that are lost.
    private var lostCount = 0
    /// The tasks with `max_running` that wait for room.
    private var suspects: [GrantedLease] = []
    private var outcomes: [PendingOutcome] = []
    private var isReporting = false
    private var prefetcher: Prefetcher
    /// The number of handlers that have not returned.
    private var busySlots = 0
    /// Nil unless the next lease request is being delayed.
    private var linger: Linger?
    /// Returns the prefetched tasks that have not started in time, even if a lease request is in flight.
    private var holdTimer: Task<Void, Never>?
    private var shutdownDeadline: ContinuousClock.Instant?
    private var leaseRequest: Task<Data, any Error>?
    /// Whether the response to `leaseRequest` can have new tasks.
    private var mayBeGrantedTasks = false
    /// Whether `leaseRequest` was sent while prefetched tasks were waiting. It does not wait, so outcomes can go with the
    /// next one.
    private var isPrefetchingAhead = false
    /// Whether the last lease request got a response, so that its connection is probably still open.
    private var isConnected = false
    private var outcomeRequest: Task<Data, any Error>?

    nonisolated var unownedExecutor: UnownedSerialExecutor { LibraryExecutor.shared.asUnownedSerialExecutor() }

    /// - Parameter client: The client for handlers.
    init(of worker: Worker, client: Client, runLimit: RunLimit) {
        self.worker = worker
        self.runLimit = runLimit
        nodes = worker.nodes.withOwnConnections()
        executor = HandlerExecutor(slots: worker.slots)
        runner = AttemptRunner(
            handlers: worker.handlers, client: client, logger: worker.logger, executor: executor,
            capturesLogs: worker.capturesLogs)
        descriptor = WorkerDescriptor(of: worker)
        prefetcher = Prefetcher(slots: worker.slots)
    }

    /// Stops leasing tasks, and interrupts the handlers that still run after `timeout`. A second call can shorten the
    /// time.
    func stop(within timeout: Duration) {
        let end = ContinuousClock.now + timeout
        guard shutdownDeadline.map({ end < $0 }) ?? true else { return }
        if shutdownDeadline == nil, let leaseRequest { Task.onLibraryThread { await self.endPoll(leaseRequest) } }
        shutdownDeadline = end
        linger?.timer?.cancel()
        releasePrefetchedTasks()
        releaseSuspects { _ in true }
        stopHoldingOutcomes()
        runner.stopFlag.set()
        Task.onLibraryThread { await self.cancelRequests(after: end) }
    }

    /// Keeps a silent node from delaying the end of a shutdown.
    private func cancelRequests(after end: ContinuousClock.Instant) async {
        await Task.sleepUnlessCancelled(for: end - .now)
        if !mayBeGrantedTasks { leaseRequest?.cancel() }
        await Task.sleepUnlessCancelled(for: Self.finalReportTimeout / 2)
        leaseRequest?.cancel()
        await Task.sleepUnlessCancelled(for: Self.finalReportTimeout / 2)
        outcomeRequest?.cancel()
    }

    /// Makes the node respond to a waiting lease request. Cancelling the request instead could discard a response with
    /// an at-most-once task, which would then fail without having started.
    private func endPoll(_ poll: Task<Data, any Error>) async {
        let deadline = ContinuousClock.now + Self.lastResponseTimeout
        // Repeat the request, because it can overtake the poll.
        while leaseRequest == poll, .now < deadline {
            // Dropped: encoding strings and numbers cannot fail.
            let request = try? startLeaseRequest(heldLeases: nil, capacity: 0, longPollSeconds: 0)
            await Task.sleepUnlessCancelled(for: Self.endPollInterval)
            if .now >= deadline || leaseRequest != poll { request?.cancel() }
        }
        poll.cancel()
    }

    /// Leases and runs tasks until the session is stopped.
    ///
    /// - Throws: `Refused` if the cluster rejects the worker's lease request.
    func run() async throws {
        logger.info(
            "worker started", metadata: ["worker": "\(descriptor.name)", "types": "\(worker.handlers.taskTypes)"])
        LibraryMetrics.addSlots(worker.slots)
        defer { LibraryMetrics.addSlots(-worker.slots) }
        defer { holdTimer?.cancel() }
        var backoff = Duration.milliseconds(50)
        var newest: [GrantedLease] = []
        while true {
            await delayNextRequest(after: newest)
            newest = []
            let holding = running.filter { !$0.value.isLost }.map(\.key)
            if let shutdownDeadline, holding.isEmpty || .now >= shutdownDeadline {
                return await releaseLeasesAndStop(heldLeases: holding)
            }
            // A request for no tasks and without leases would deregister the worker.
            if holding.isEmpty, suspects.isEmpty, runLimit.isActive {
                startReporting()
                await Task.sleepUnlessCancelled(for: Self.runLimitInterval)
                continue
            }
            do {
                guard let response = try await requestLeases(heldLeases: holding) else { continue }
                backoff = .milliseconds(50)
                for stopped in response.stop { stopAttempt(stopped) }
                for (lease, outcome) in response.unreadable { enqueueOutcome(forLease: lease, outcome) }
                startAttempts(response.leases)
                newest = response.leases
            } catch is CancellationError {
                continue
            } catch let error as Refused {
                throw error
            } catch {
                // Only a request without unstarted tasks makes the cluster revoke the leases of a lost response.
                releasePrefetchedTasks()
                LibraryMetrics.countFailedRequest()
                logger.warning("cannot lease tasks; will retry", metadata: ["reason": "\(error)"])
                await Task.sleepUnlessCancelled(for: backoff * Double.random(in: 0.5...1))
                backoff = min(.seconds(2), backoff * 2)
            }
        }
    }

    /// Cancels a handler. Its lease stays listed until it has returned, because the next task of its key waits for that.
    private func stopAttempt(_ stopped: LeaseResponseBody.StoppedLease) {
        releaseSuspects { $0 == stopped.lease }
        guard var attempt = running[stopped.lease], !attempt.isLost else { return }
        if stopped.reason == "timeout" { attempt.timeoutFlag?.set() }
        attempt.work.cancel()
        attempt.deadline = min(attempt.deadline, .now)
        attempt.isLost =
            stopped.reason == "timeout"
            ? attempt.deadline + Self.stuckHandlerThreshold < .now : stopped.reason != "cancelled"
        if attempt.isLost {
            lostCount += 1
            runLimit.remove(stopped.lease)
        }
        running[stopped.lease] = attempt
    }

    private func forgetAttempt(_ lease: String) {
        if running[lease]?.isLost == true { lostCount -= 1 }
        running[lease] = nil
        runLimit.remove(lease)
    }

    private func requestLeases(heldLeases: [String]) async throws -> LeaseResponseBody? {
        let batch = isReporting || shutdownDeadline != nil ? [] : nextOutcomeBatch(maxCount: Self.maxOutcomesPerRequest)
        outcomes.removeFirst(batch.count)
        startReporting()
        let reported = Set(batch.map(\.lease))
        let holding = heldLeases.filter { !reported.contains($0) }
        let lostSlots = running.count { $0.value.isLost && !reported.contains($0.key) }
        let capacity = shutdownDeadline == nil && !runLimit.isActive ? max(0, worker.slots - lostSlots) : 0
        var acknowledged: Set<String> = []
        defer {
            (leaseRequest, isPrefetchingAhead) = (nil, false)
            for lease in acknowledged { forgetAttempt(lease) }
            outcomes += batch.filter { !acknowledged.contains($0.lease) }
            if acknowledged.count < batch.count || !isConnected { startReporting() }
        }
        // The worker can long-poll even while all its slots are busy. When a task finishes, the worker reports the
        // outcome in a separate request, from which the node learns that a slot is free.
        // On Linux, `URLSession` occupies a core while the first request of a connection is waiting, so that one must not.
        let wait: Double =
            !isConnected ? 0 : shutdownDeadline != nil || !batch.isEmpty ? 1 : holding.count >= capacity ? 5 : 20
        let freeSlots = capacity > 0 ? max(0, worker.slots - busySlots) : 0
        // A handler that takes chunks already receives many tasks at once.
        let isChunked = worker.handlers.registrations.values.contains { $0.chunkSize > 1 }
        let (prefetched, waiting) = (prefetcher.waitingLeases, suspects.map(\.lease))
        let unstarted = prefetched + waiting
        let room = Self.maxLeases - max(capacity, holding.count + unstarted.count)
        let prefetch =
            (freeSlots > 0 || !prefetched.isEmpty) && capacity > 0 && !isChunked ? min(prefetcher.nextCount(), room) : 0
        let sentAt = ContinuousClock.now
        let request = try startLeaseRequest(
            heldLeases: unstarted + holding, unstartedCount: unstarted.count, capacity: capacity, prefetch: prefetch,
            outcomes: batch,
            longPollSeconds: prefetched.isEmpty && waiting.allSatisfy(runLimit.isReported) ? wait : 0)
        isConnected = false
        (leaseRequest, mayBeGrantedTasks, isPrefetchingAhead) = (request, capacity > 0, !prefetched.isEmpty)
        do {
            let response = try LeaseResponseBody(try await request.value)
            isConnected = true
            waiting.forEach(runLimit.markReported)
            prefetcher.recordResponse(
                response.leases, free: freeSlots, prefetch: prefetch, roundTripTime: .now - sentAt)
            acknowledged = Set((response.outcomes ?? []).filter { $0.error == nil }.map(\.lease))
            return response
        } catch is Refused where !batch.isEmpty {
            // An outcome may be invalid. `reportOutcomes` finds out which.
            return nil
        }
    }

    private func startLeaseRequest(
        heldLeases holding: [String]?, unstartedCount: Int = 0, capacity: Int, prefetch: Int = 0,
        outcomes: [PendingOutcome] = [], longPollSeconds: Double
    ) throws -> Task<Data, any Error> {
        var (wait, responseTime) = (longPollSeconds, Self.responseTimes.upperBound)
        if holding?.isEmpty == false || !outcomes.isEmpty {
            // If the node freezes, time must be left to renew the leases at another node.
            let third = worker.leaseDuration.seconds / 3
            (wait, responseTime) = (min(wait, third), min(max(third, Self.responseTimes.lowerBound), responseTime))
        }
        let requestBody = LeaseRequestBody(
            worker: descriptor.name, taskTypes: worker.handlers.taskTypes, queues: worker.queues, limit: capacity,
            wait: wait,
            leaseSeconds: worker.leaseDuration.seconds, holding: holding)
        var body = try JSON.encode(requestBody)
        if !outcomes.isEmpty {
            body =
                body.dropLast() + Data(#","outcomes":"#.utf8) + Data.jsonArray(of: outcomes.map(\.json))
                + Data("}".utf8)
        }
        var headers = ["Apus-Worker": descriptor.headerValue(stuckHandlerCount: countStuckHandlers())]
        if unstartedCount > 0 { headers["Apus-Unstarted"] = "\(unstartedCount)" }
        if prefetch > 0 { headers["Apus-Prefetch"] = "\(prefetch)" }
        return start(ClusterRequest("POST", "/api/leases", body, headers: headers), timeoutSeconds: wait + responseTime)
    }

    private func start(_ request: ClusterRequest, timeoutSeconds: Double) -> Task<Data, any Error> {
        .onLibraryThread { [nodes] in
            try await nodes.send(request, within: .seconds(timeoutSeconds) + request.expectedDelay)
        }
    }

    /// Sends a final lease request that lists no leases and requests no tasks. The cluster then immediately removes the
    /// worker from the worker list, and requeues any tasks that were sent to the worker but not received.
    private func deregisterWorker() async {
        // Dropped: encoding strings and numbers cannot fail.
        guard let last = try? startLeaseRequest(heldLeases: [], capacity: 0, longPollSeconds: 0) else { return }
        let timer = Task.onLibraryThread {
            await Task.sleepUnlessCancelled(for: Self.finalReportTimeout / 2)
            last.cancel()
        }
        _ = await last.result  // If this request fails, the cluster notices the exit a few seconds later.
        timer.cancel()
    }

    private func startAttempts(_ leases: [GrantedLease]) {
        guard !leases.isEmpty else { return }
        let hadSuspects = !suspects.isEmpty
        for leased in leases where shutdownDeadline == nil {
            guard let most = leased.maxRunning else { continue }
            runLimit.add(leased.lease, maxRunning: most)
            suspects.append(leased)
        }
        if !hadSuspects, !suspects.isEmpty { Task.onLibraryThread { await self.startSuspectsWhenThereIsRoom() } }
        guard shutdownDeadline == nil, !runLimit.isActive else {
            releasePrefetchedTasks()
            // These leases stay out of `running`, because a request that lists a lease reports its start.
            for leased in leases where leased.maxRunning == nil || shutdownDeadline != nil {
                enqueueOutcome(forLease: leased.lease, .released)
            }
            return
        }
        prefetcher.hold(leases.filter(\.isPrefetched))
        for leased in leases where !leased.isPrefetched { startAttempt(leased) }
        startPrefetchedAttempts()
        startHoldTimer()
    }

    private func startSuspectsWhenThereIsRoom() async {
        while !suspects.isEmpty {
            if runLimit.hasRoom, hasFreeSlot {
                startAttempt(suspects.removeFirst())
            } else {
                await Task.sleepUnlessCancelled(for: Self.runLimitInterval)
            }
        }
    }

    private func releaseSuspects(where isReleased: (_ lease: String) -> Bool) {
        for lease in suspects.map(\.lease) where isReleased(lease) {
            runLimit.remove(lease)
            enqueueOutcome(forLease: lease, .released)
        }
        suspects.removeAll { isReleased($0.lease) }
    }

    /// Tells the cluster that a suspect starts, so that a crash is counted against it however soon it happens.
    private func reportStart(ofSuspect lease: String) async {
        let body = Data(#"{"lease_seconds":\#(worker.leaseDuration.seconds)}"#.utf8)
        let request = ClusterRequest("POST", "/api/leases/\(lease)/extend", body)
        // If this fails, the next lease request reports the start.
        _ = await start(request, timeoutSeconds: Self.responseTimes.upperBound).result
    }

    private func startHoldTimer() {
        guard holdTimer == nil, let expiry = prefetcher.nextExpiry else { return }
        holdTimer = Task.onLibraryThread {
            await Task.sleepUnlessCancelled(for: expiry - .now)
            await self.releaseExpiredTasks()
        }
    }

    private func releaseExpiredTasks() {
        holdTimer = nil
        if prefetcher.nextExpiry.map({ $0 <= .now }) == true || Task.isCancelled { releasePrefetchedTasks() }
        if prefetcher.nextExpiry == nil { stopHoldingOutcomes() }
        startHoldTimer()
    }

    /// Keeps a slow response from delaying outcomes any longer.
    private func stopHoldingOutcomes() {
        guard isPrefetchingAhead else { return }
        isPrefetchingAhead = false
        startReporting()
    }

    private func releasePrefetchedTasks() {
        let leases = prefetcher.takeUnstarted()
        for lease in leases { enqueueOutcome(forLease: lease, .released) }
        if !leases.isEmpty { linger?.timer?.cancel() }
    }

    /// Returns when the next lease request is due.
    ///
    /// - Parameter leases: The tasks of the last response.
    private func delayNextRequest(after leases: [GrantedLease]) async {
        linger = Linger(leases: Set(leases.map(\.lease)))
        defer { linger = nil }
        let deadline = ContinuousClock.now + (prefetcher.hasShortTasks && !leases.isEmpty ? Prefetcher.holdTime : .zero)
        while !isRequestDue, shutdownDeadline == nil, suspects.isEmpty, .now < deadline || prefetcher.nextExpiry != nil
        {
            await sleepWhileLingering(for: Self.urgentOutcomeDelay)
            guard !isRequestDue, linger?.hasUrgentOutcome == true else { continue }
            linger?.hasUrgentOutcome = false
            startReporting()
        }
        linger?.isWaitingForSlot = false
        if linger?.leases.isEmpty == false, !prefetcher.isRunningLow, shutdownDeadline == nil {
            await sleepWhileLingering(for: Self.lingerTime)
        }
    }

    private var hasFreeSlot: Bool { busySlots < worker.slots }
    private var isRequestDue: Bool { hasFreeSlot || prefetcher.isRunningLow }

    private func sleepWhileLingering(for time: Duration) async {
        let timer = Task.onLibraryThread { await Task.sleepUnlessCancelled(for: time) }
        linger?.timer = timer
        await timer.value
    }

    private func startPrefetchedAttempts() {
        while hasFreeSlot, shutdownDeadline == nil, !runLimit.isActive, let next = prefetcher.takeNext() {
            startAttempt(next)
        }
    }

    private func startAttempt(_ leased: GrantedLease) {
        busySlots += 1
        var runner = runner
        let timeoutFlag = worker.capturesLogs ? AtomicFlag() : nil
        if let timeoutFlag { runner.hasTimedOut = { timeoutFlag.isSet } }
        running[leased.lease] = RunningAttempt(
            task: leased.task.id, interruption: .interruption(of: leased), timeoutFlag: timeoutFlag,
            work: Task(executorPreference: executor) { @Sendable [runner, executor] in
                if leased.maxRunning != nil { await self.reportStart(ofSuspect: leased.lease) }
                let start = ContinuousClock.now
                let outcome = await runner.run(leased).encodedJSON(lease: leased.lease)
                let duration = ContinuousClock.now - start
                // Unlike `await`, this enters the session without switching threads, which costs more than a short task.
                executor.finishCurrentTask {
                    LibraryExecutor.shared.queue.sync {
                        self.assumeIsolated { $0.finishAttempt(leased, outcome: outcome, duration: duration) }
                    }
                }
            }, deadline: .now + .seconds(leased.task.timeout))
    }

    private func finishAttempt(_ leased: GrantedLease, outcome: Data, duration: Duration) {
        prefetcher.recordRun(ofType: leased.task.taskType, duration: duration)
        running[leased.lease]?.hasReturned = true
        enqueue(PendingOutcome(lease: leased.lease, json: outcome))
        busySlots -= 1
        startPrefetchedAttempts()
        linger?.leases.remove(leased.lease)
        if !leased.isPrefetched { linger?.hasUrgentOutcome = true }
        if let linger, linger.isWaitingForSlot ? isRequestDue : linger.leases.isEmpty { linger.timer?.cancel() }
    }

    /// Returns the number of stuck handlers, and logs each one once. A handler that ignores cancellation cannot be
    /// stopped, so it is only reported.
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

    private func enqueueOutcome(forLease lease: String, _ handlerOutcome: HandlerOutcome) {
        enqueue(PendingOutcome(lease: lease, json: handlerOutcome.encodedJSON(lease: lease)))
    }

    private func enqueue(_ outcome: PendingOutcome) {
        outcomes.append(outcome)
        if linger == nil, !isPrefetchingAhead { startReporting() }
    }

    private func startReporting() {
        guard !isReporting, !outcomes.isEmpty else { return }
        isReporting = true
        Task.onLibraryThread { await self.reportOutcomes() }
    }

    /// Returns the next outcomes that fit in one request, and always at least one.
    private func nextOutcomeBatch(maxCount limit: Int) -> [PendingOutcome] {
        var bytes = 0
        let fitting = outcomes.prefix(limit).prefix { outcome in
            bytes += outcome.json.count
            return bytes <= Self.maxBytesPerRequest
        }
        return Array(outcomes.prefix(max(1, fitting.count)))
    }

    /// How much longer a report may take. Outside a shutdown, only the timeout of each request limits it.
    private var reportTimeLeft: Duration {
        shutdownDeadline.map { $0 + Self.finalReportTimeout - .now } ?? .seconds(Self.reportTimes.upperBound)
    }

    /// Reports pending outcomes in batches, and retries until the cluster has acknowledged each one or the time for the
    /// shutdown is over.
    private func reportOutcomes() async {
        var backoff = Duration.milliseconds(50)
        var (limit, timeoutSeconds) = (Self.maxOutcomesPerRequest, Self.reportTimes.lowerBound)
        // While the next lease request is delayed, later outcomes wait for it.
        var isFirstBatch = true
        while !outcomes.isEmpty, isFirstBatch || linger == nil {
            isFirstBatch = false
            let batch = nextOutcomeBatch(maxCount: limit)
            let body = Data.jsonArray(of: batch.map(\.json))
            let outcomeRequest = start(
                ClusterRequest("POST", "/api/leases/outcomes", body),
                timeoutSeconds: min(timeoutSeconds, max(reportTimeLeft, Self.finalReportTimeout / 2).seconds))
            self.outcomeRequest = outcomeRequest
            do {
                let acknowledgments = try JSON.decode(
                    OutcomesResponseBody.self, from: try await outcomeRequest.value
                ).outcomes
                let acknowledged = Set(acknowledgments.filter { $0.error == nil }.map(\.lease))
                outcomes.removeAll { acknowledged.contains($0.lease) }
                for lease in acknowledged { forgetAttempt(lease) }
                (backoff, timeoutSeconds) = (.milliseconds(50), Self.reportTimes.lowerBound)
                if acknowledged.count == batch.count { continue }
            } catch let error as Refused {
                logger.error("the cluster rejected task results", metadata: ["reason": "\(error)"])
                // At least one outcome in the batch is invalid. Send the outcomes one at a time to find it.
                if batch.count == 1 { replaceRejectedOutcome(batch[0], rejection: error) }
                limit = batch.count == 1 ? Self.maxOutcomesPerRequest : 1
                continue
            } catch {
                LibraryMetrics.countFailedRequest()
                logger.warning("cannot report task results; will retry", metadata: ["reason": "\(error)"])
                timeoutSeconds = min(2 * timeoutSeconds, Self.reportTimes.upperBound)
            }
            guard reportTimeLeft > .zero else { break }
            await Task.sleepUnlessCancelled(for: min(reportTimeLeft, backoff * Double.random(in: 0.5...1)))
            backoff = min(.seconds(2), backoff * 2)
        }
        isReporting = false
    }

    private func replaceRejectedOutcome(_ outcome: PendingOutcome, rejection error: Refused) {
        outcomes.removeFirst()
        guard let replacement = outcome.replacement(after: error) else {
            return forgetAttempt(outcome.lease)
        }
        outcomes.insert(replacement, at: 0)
    }

    /// Cancels handlers that did not finish in time and releases their leases, so that their tasks are reassigned
    /// without waiting for the leases to expire.
    private func releaseLeasesAndStop(heldLeases holding: [String]) async {
        for lease in holding {
            guard let attempt = running[lease], !attempt.hasReturned else { continue }
            attempt.work.cancel()
            enqueueOutcome(forLease: lease, attempt.interruption)
        }
        startReporting()
        while isReporting { await Task.sleepUnlessCancelled(for: .milliseconds(20)) }
        await deregisterWorker()
        logger.info("worker stopped", metadata: ["worker": "\(descriptor.name)", "left": "\(holding.count)"])
    }
}
