package import ApusPrimitives

/// The chronological record of all handler runs. Simulated handlers and workers write the record, and the checkers read
/// it.
///
/// `@unchecked`: used only on the simulation thread.
package final class Observations: @unchecked Sendable {
    /// One invocation of a handler.
    package struct HandlerRun: Sendable {
        package let task: TaskID
        package let token: FencingToken
        /// The attempt number that the handler was told.
        package let number: UInt32
        /// The index of the node that ran the handler. If an external worker ran the handler, the index of the node
        /// that granted the lease. The `start` property below holds that node's `startCount` at the time.
        package let node: Int
        package let start: Int
        /// The index of the worker that ran the handler. Nil if the node itself ran the handler.
        package let worker: Int?
        /// The true time at which the handler started.
        package let began: Instant
        /// The true time at which the handler ended. Nil while the handler is running.
        package internal(set) var ended: Instant?
        package internal(set) var end: End?
        /// Whether the worker was paused during the run.
        package internal(set) var wasPaused = false
        /// The checkpoint value that the attempt received, or 0 if there was none. Each attempt that saves a checkpoint
        /// increments the value.
        package let checkpoint: Int
        /// Whether the attempt's checkpoint was confirmed as saved.
        package internal(set) var hasSaved = false
        /// Whether the attempt has requested to save a checkpoint.
        package internal(set) var hasRequestedSave = false
    }

    package enum End: Sendable, Equatable {
        case completed
        case failed(isRetryable: Bool)
        /// The handler's Swift task was cancelled, because of a cancellation, a timeout or a node shutdown.
        case cancelled
        /// The handler suspended the task, which a later attempt continues.
        case suspended
        /// The process exited while the handler was running.
        case interrupted
    }

    /// A confirmed addition of steps to a workflow.
    package struct Addition: Sendable {
        package let workflow: TaskID
        package let refs: [String]
        package let ids: [TaskID]
        /// The ID of the step whose handler added the new steps, or the workflow's ID if a client added them.
        package let task: TaskID
    }

    /// The steps that handlers have added to workflows, in the order of their confirmation.
    package private(set) var additions: [Addition] = []
    /// Called when the cluster confirms that a handler has added steps to a workflow.
    package var additionObserver: ((Addition) -> Void)?
    /// All handler runs so far, in the order of their starts.
    package private(set) var runs: [HandlerRun] = []
    /// The indexes in `runs` for each task. Never iterated, because dictionary order is not deterministic.
    private var byTask: [TaskID: [Int]] = [:]
    /// The payloads sent to callback receivers, each with the ID of its delivery task.
    package private(set) var callbacks: [(delivery: TaskID, payload: [UInt8])] = []
    /// The input that each handler run of a `ScenarioTask` received, by index in `runs`. Never iterated, because
    /// dictionary order is not deterministic.
    var inputs: [Int: ScenarioTask.Input] = [:]
    /// The payloads that have left the cluster, until `PayloadChecker` takes them.
    var payloadReadings: [PayloadChecker.Reading] = []  // Bound: the readings of one run.
    private let timeline: Timeline
    /// Called with the index in `runs` when a run starts or ends, so that checkers can react immediately.
    package var observer: ((Int) -> Void)?

    init(timeline: Timeline) { self.timeline = timeline }

    package func runs(of task: TaskID) -> [HandlerRun] { (byTask[task] ?? []).map { runs[$0] } }

    func scenarioInput(of task: TaskID, token: FencingToken) -> ScenarioTask.Input? {
        byTask[task]?.first { runs[$0].token == token }.flatMap { inputs[$0] }
    }

    func recordRunStart(
        _ task: TaskID, _ token: FencingToken, number: UInt32, node: Int, nodeStartCount: Int, worker: Int? = nil,
        checkpoint: [UInt8] = []
    )
        -> Int
    {
        runs.append(
            HandlerRun(
                task: task, token: token, number: number, node: node, start: nodeStartCount, worker: worker,
                began: timeline.now, checkpoint: Int(String(decoding: checkpoint, as: UTF8.self)) ?? 0))
        byTask[task, default: []].append(runs.count - 1)
        observer?(runs.count - 1)
        return runs.count - 1
    }

    func recordPayload(_ payload: [UInt8], of task: TaskID, readBy reader: PayloadChecker.Reader) {
        payloadReadings.append(PayloadChecker.Reading(task: task, payload: payload, reader: reader))
    }

    func recordCallback(deliveryID delivery: TaskID, payload: [UInt8]) { callbacks.append((delivery, payload)) }

    func recordAddedSteps(to workflow: TaskID, refs: [String], ids: [TaskID], by task: TaskID) {
        let addition = Addition(workflow: workflow, refs: refs, ids: ids, task: task)
        additions.append(addition)
        additionObserver?(addition)
    }

    /// Returns the checkpoint that a run saves for the next attempt, and records that the run requests the save.
    func makeCheckpoint(forRunAt runIndex: Int) -> [UInt8] {
        runs[runIndex].hasRequestedSave = true
        return Array("\(runs[runIndex].checkpoint + 1)".utf8)
    }

    func recordCheckpointSaved(runIndex: Int) { runs[runIndex].hasSaved = true }

    func recordPause(ofRunAt runIndex: Int) { runs[runIndex].wasPaused = true }

    func recordRunEnd(_ runIndex: Int, _ end: End) {
        guard runs[runIndex].end == nil else { return }
        runs[runIndex].ended = timeline.now
        runs[runIndex].end = end
        observer?(runIndex)
    }

    /// Marks the unfinished runs in a node's own slots as interrupted, because the node's process has exited.
    func recordProcessExit(node: Int) {
        for index in runs.indices
        where runs[index].node == node && runs[index].worker == nil && runs[index].end == nil {
            recordRunEnd(index, .interrupted)
        }
    }
}
