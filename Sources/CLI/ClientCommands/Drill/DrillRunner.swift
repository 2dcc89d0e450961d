import ApusAPIModel
import ApusAPIReports
import ApusPrimitives
import Foundation

/// Runs a drill: submits tasks to all nodes of a local cluster, injects the faults of a `DrillPlan`, and records the
/// responses. It signals only the processes in the cluster's state file.
actor DrillRunner {
    struct Settings: Sendable {
        var seed: UInt64
        var interval: Duration
        /// How long each task sleeps.
        var taskDuration = Duration.milliseconds(50)
        /// The fraction of the cluster's slots that the steady load keeps busy.
        var targetUtilization = 0.3
        /// The amount of extra work that is submitted to a node just before the node is killed. The value is the number
        /// of seconds that the whole cluster would need to run those tasks.
        var burstSeconds = 1.5
    }

    private let settings: Settings
    private let faults: LocalFaultInjector
    private let nodes: [LocalClusterState.Node]
    private let slots: Int
    private let workDirectory: String
    private let executionLogName: String
    private let logEvent: @Sendable (String) async -> Void
    private var plan: DrillPlan
    private var record = DrillRecord()
    private(set) var isStopRequested = false
    private var unchecked: [TaskID] = []

    /// Creates a runner for the given local nodes.
    ///
    /// - Parameters:
    ///   - slots: The total number of slots of all nodes.
    ///   - logEvent: Called with a line of text for every fault.
    init(
        _ settings: Settings, home: LocalClusterDirectory, nodes: [LocalClusterState.Node], slots: Int,
        logEvent: @escaping @Sendable (String) async -> Void
    ) {
        self.settings = settings
        faults = LocalFaultInjector(home: home)
        self.nodes = nodes
        self.slots = slots
        workDirectory = home.workDirectory
        executionLogName = "drill-\(getpid())-\(Timestamp.now.milliseconds).txt"
        plan = DrillPlan(seed: settings.seed, interval: settings.interval)
        self.logEvent = logEvent
    }

    /// The number of tasks accepted and finished so far.
    var progress: (accepted: Int, ended: Int) {
        (record.tasks.count, record.tasks.values.count { !$0.outcomes.isEmpty })
    }

    /// Stops generating load and injecting faults.
    func stop() { isStopRequested = true }

    /// Generates load and injects faults until `duration` elapses or `stop` is called.
    func run(for duration: Duration) async throws {
        try await withThrowingTaskGroup(of: Void.self) { group in
            for _ in 0..<Self.concurrency {
                group.addTask { try await self.generateLoad() }
                group.addTask { try await self.pollOutcomes() }
            }
            group.addTask { try await self.injectFaults() }
            group.addTask {
                try await self.sleepUnlessStopped(for: duration); await self.stop()
            }
            try await group.waitForAll()
        }
    }

    /// Waits for the remaining tasks, then fetches every task from every node and builds the report. All nodes must be
    /// running.
    ///
    /// - Parameter stallTimeout: Stop waiting when no task has finished for this long.
    func waitForTasksAndBuildReport(stallTimeout: Duration) async throws -> DrillReport {
        var last = (count: record.unfinished.count, at: ContinuousClock.now)
        while last.count > 0, ContinuousClock.now - last.at < stallTimeout {
            try await pollTasks(record.unfinished, on: nodes.randomElement().map { [$0] } ?? [])
            let count = record.unfinished.count
            if count < last.count { last = (count, .now) }
            if count > 0 { try await Task.sleep(for: .milliseconds(200)) }
        }
        try await pollTasks(record.tasks.keys.sorted(), on: nodes)
        let path = workDirectory + "/" + executionLogName
        if FileManager.default.fileExists(atPath: path) {
            try record.parseExecutionLog(try String(contentsOfFile: path, encoding: .utf8))
            try FileManager.default.removeItem(atPath: path)
        }
        return DrillReport(record)
    }

    private static let concurrency = 4
    private static let batchSize = 10

    /// Sleeps in short intervals, so that `stop` takes effect promptly.
    private func sleepUnlessStopped(for duration: Duration) async throws {
        let end = ContinuousClock.now + duration
        while !isStopRequested, ContinuousClock.now < end {
            try await Task.sleep(for: min(.milliseconds(50), end - ContinuousClock.now))
        }
    }

    // MARK: Restoring nodes

    /// Resumes paused nodes and restarts nodes that are not running. Records any node that exited unexpectedly.
    ///
    /// - Parameter requiredStatus: The status of the nodes to restore, or nil to restore all nodes.
    func restoreNodes(withStatus requiredStatus: LocalClusterState.Node.ProcessStatus? = nil) async throws {
        for node in try faults.home.requireState().nodes
        where requiredStatus == nil || node.processStatus == requiredStatus {
            switch node.processStatus {
            case .running: break
            case .paused: _ = try await faults.resumeNode(number: node.index)
            case .killed, .stopped: _ = try await faults.startNode(number: node.index)
            case .exited:
                record.unexpectedExits.append(node.name)
                await logEvent(
                    "          \(node.name) exited unexpectedly; last log lines:\n"
                        + logExcerpt(of: faults.home.logFile(of: node), lineCount: 5))
                _ = try await faults.startNode(number: node.index)
            }
        }
    }

    // MARK: Load

    private func generateLoad() async throws {
        let perSecond = settings.targetUtilization * Double(slots) / (settings.taskDuration / .seconds(1))
        let pause = Duration.seconds(Double(Self.concurrency * Self.batchSize) / max(1, perSecond))
        while !isStopRequested {
            let startTime = ContinuousClock.now
            _ = try await submit(Self.batchSize, to: nodes[plan.randomNodeIndex(count: nodes.count)])
            try await sleepUnlessStopped(for: pause - (ContinuousClock.now - startTime))
        }
    }

    private var ordinaryTask: SubmissionDocument {
        let payload = #"{"milliseconds":\#(settings.taskDuration.milliseconds),"count_file":"\#(executionLogName)"}"#
        return SubmissionDocument(taskType: "sleep", payload: VerbatimJSON(Array(payload.utf8)))
    }

    /// Highest-priority tasks that are submitted just before a node is killed, to measure the failover time. The exact
    /// time of the kill is not known in advance, so the tasks have different delays. Some of them then become due right
    /// after the kill.
    private var probeTasks: [SubmissionDocument] {
        [0.025, 0.05, 0.1, 0.2, 0.4, 0.8].map { delay in
            var task = ordinaryTask
            task.priority = 10
            task.delay = delay
            return task
        }
    }

    private func submit(_ count: Int, to node: LocalClusterState.Node) async throws -> [TaskID] {
        try await submit(Array(repeating: ordinaryTask, count: count), to: node)
    }

    private func submit(_ tasks: [SubmissionDocument], to node: LocalClusterState.Node) async throws -> [TaskID] {
        let count = tasks.count
        let body = JSONWriter.encodedBytes(of: tasks)
        let now = Timestamp.now
        let response: ClusterClient.Response
        do {
            response = try await ClusterClient.sendThrowingTransportError(
                .post, "/api/tasks/batch", to: node.url, body: body, timeout: .seconds(5))
        } catch let transportError as ClusterClient.TransportError {
            if transportError.mayHaveArrived {
                record.indeterminate += count
            } else {
                record.connectionFailures += count
            }
            return []
        }
        guard (200..<300).contains(response.status) else {
            if response.status == 503 || response.status == 507 {
                record.rejected += count
            } else {
                throw response.problem
            }
            return []
        }
        var ids: [TaskID] = []
        for result in try response.decodeSuccessBody(as: BatchDocument.self).results {
            switch result {
            case .accepted(let id): ids.append(id)
            case .rejected(let problem) where problem.status == 504: record.indeterminate += 1
            case .rejected: record.rejected += 1
            }
        }
        record.recordAccepted(ids, at: now)
        unchecked += ids
        return ids
    }

    // MARK: Polling

    /// Polls tasks throughout the drill, so that an outcome that changes later is detected.
    private func pollOutcomes() async throws {
        while !isStopRequested {
            let ids = unchecked.prefix(Self.batchSize)
            unchecked.removeFirst(ids.count)
            for id in ids {
                let isFinished = try await pollWhetherTaskFinished(
                    id, at: nodes[plan.randomNodeIndex(count: nodes.count)])
                if !isFinished { unchecked.append(id) }
            }
            try await sleepUnlessStopped(for: .milliseconds(50))
        }
    }

    /// Fetches and records a task's state, and returns whether the task has finished. Returns false if the request
    /// fails.
    private func pollWhetherTaskFinished(_ id: TaskID, at node: LocalClusterState.Node) async throws -> Bool {
        let response: ClusterClient.Response
        do {
            response = try await ClusterClient.sendThrowingTransportError(
                .get, "/api/tasks/\(id)", to: node.url, timeout: .seconds(2))
        } catch is ClusterClient.TransportError {
            return false
        }
        guard response.status == 200 else { return false }
        let document = try response.decodeSuccessBody(as: TaskDocument.self)
        record.tasks[id]?.recordPolledState(document)
        return isFinalStatus(document.status)
    }

    private func pollTasks(_ ids: [TaskID], on nodes: [LocalClusterState.Node]) async throws {
        try await withThrowingTaskGroup(of: Void.self) { group in
            for offset in 0..<2 * Self.concurrency {
                group.addTask {
                    for index in stride(from: offset, to: ids.count, by: 2 * Self.concurrency) {
                        for node in nodes { _ = try await self.pollWhetherTaskFinished(ids[index], at: node) }
                    }
                }
            }
            try await group.waitForAll()
        }
    }

    // MARK: Faults

    private func injectFaults() async throws {
        let startTime = ContinuousClock.now
        var count = 0
        try await sleepUnlessStopped(for: settings.interval / 2)
        while !isStopRequested {
            count += 1
            try await restoreNodes(withStatus: .exited)
            let running = try faults.home.requireState().nodes.filter { $0.processStatus == .running }.map(\.index)
            if let fault = plan.nextFault(runningNodeNumbers: running),
                let node = nodes.first(where: { $0.index == fault.node })
            {
                switch fault {
                case .kill(_, let downtime):
                    try await killAndRestart(node, restartAfter: downtime, drillStartedAt: startTime)
                case .pause(_, let time): try await pauseAndResume(node, for: time, drillStartedAt: startTime)
                }
            }
            try await sleepUnlessStopped(
                for: settings.interval * (Double(count) + 0.5) - (ContinuousClock.now - startTime))
        }
    }

    private func killAndRestart(
        _ node: LocalClusterState.Node, restartAfter time: Duration, drillStartedAt startTime: ContinuousClock.Instant
    ) async throws {
        let size = Double(slots) * settings.burstSeconds / (settings.taskDuration / .seconds(1))
        let burst = try await submit(max(1, Int(size)), to: node)
        try await sleepUnlessStopped(for: .milliseconds(100))
        let urgent = try await submit(probeTasks, to: node)
        let at = Timestamp(try await faults.killNode(number: node.index).at)
        let faultIndex = record.faults.count
        record.faults.append(DrillRecord.Fault(node: node.name, at: at, isKill: true, burst: burst, probes: urgent))
        let killed = ContinuousClock.now
        await logEvent("\(formatDuration(killed - startTime).leftPadded(toWidth: 8))  killed \(node.name)")
        let survivingNodes = ClusterClient(nodes: nodes.filter { $0.index != node.index }.map(\.url))
        while ContinuousClock.now - killed < time {
            if record.faults[faultIndex].failoverAt == nil {
                record.faults[faultIndex].failoverAt = try await fetchFailoverTime(
                    ofKilledNode: node.name, since: at, using: survivingNodes)
            }
            // Keep the node down even if the drill is over. If the node restarted too early, no failover would happen.
            try await Task.sleep(for: .milliseconds(50))
        }
        _ = try await faults.startNode(number: node.index)
        record.faults[faultIndex].recoveredAt = .now
        await logEvent(
            "\(formatDuration(ContinuousClock.now - startTime).leftPadded(toWidth: 8))  restarted \(node.name)")
    }

    private func fetchFailoverTime(
        ofKilledNode node: String, since time: Timestamp, using survivingNodes: ClusterClient
    ) async throws -> Timestamp? {
        guard !survivingNodes.nodes.isEmpty else { return nil }
        let response: ClusterClient.Response
        do {
            response = try await survivingNodes.fetchFirstAcceptableResponse("/api/cluster") { $0.status == 200 }
        } catch let failure as CommandFailure where failure.code == 2 {
            return nil
        }
        guard response.status == 200 else { return nil }
        return try response.decodeSuccessBody(as: ClusterDocument.self).failovers.filter {
            $0.from == node && $0.at >= time
        }
        .map(\.at).min()
    }

    private func pauseAndResume(
        _ node: LocalClusterState.Node, for time: Duration, drillStartedAt startTime: ContinuousClock.Instant
    ) async throws {
        _ = try await faults.pauseNode(number: node.index)
        let faultIndex = record.faults.count
        record.faults.append(DrillRecord.Fault(node: node.name, at: .now, isKill: false))
        await logEvent(
            "\(formatDuration(ContinuousClock.now - startTime).leftPadded(toWidth: 8))  paused \(node.name) for \(formatDuration(time))"
        )
        try await Task.sleep(for: time)
        _ = try await faults.resumeNode(number: node.index)
        record.faults[faultIndex].recoveredAt = .now
    }
}

extension Timestamp {
    static var now: Timestamp { Timestamp(.now) }

    init(_ date: Date) { self.init(milliseconds: Int64(date.timeIntervalSince1970 * 1000)) }
}

extension String {
    func leftPadded(toWidth width: Int) -> String { String(repeating: " ", count: max(0, width - count)) + self }
}
