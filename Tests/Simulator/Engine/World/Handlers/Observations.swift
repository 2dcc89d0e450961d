package import ApusPrimitives

/// What handlers did, in the order in which they did it: written by `SimulatedHandler`, read by checkers.
///
/// `@unchecked`: only touched by the world's thread.
package final class Observations: @unchecked Sendable {
    /// One call of a handler.
    package struct HandlerRun: Sendable {
        package let task: TaskID
        package let token: FencingToken
        /// The node that ran it, and which start of its process: `SimulatedNode.starts`. Of a worker: the node that has given it
        /// the task.
        package let node: Int
        package let start: Int
        /// Which worker ran it; nil: the node itself.
        package let worker: Int?
        /// True time.
        package let began: Instant
        /// Nil while it runs.
        package internal(set) var ended: Instant?
        package internal(set) var end: End?
        /// Its worker was stopped meanwhile, and went on.
        package internal(set) var wasPaused = false
        /// How many attempts have saved something before it, one after the other, as it was told.
        package let checkpoint: Int
        /// It was told that what it has saved is safe.
        package internal(set) var hasSaved = false
        /// It has asked for that.
        package internal(set) var hasRequestedSave = false
    }

    package enum End: Sendable, Equatable {
        case completed
        case failed(isRetryable: Bool)
        /// Its Swift task was cancelled: the task was, or its time was up, or the node stopped.
        case cancelled
        /// Another attempt is to go on later.
        case suspended
        /// The process ended under it.
        case interrupted
    }

    /// What a handler was told to have added to its workflow.
    package struct Addition: Sendable {
        package let workflow: TaskID
        package let refs: [String]
        package let ids: [TaskID]
        /// The step that has added it.
        package let task: TaskID
    }

    /// In the order in which handlers were told.
    package private(set) var additions: [Addition] = []
    /// Called when a handler is told to have added something.
    package var additionObserver: ((Addition) -> Void)?
    /// Every run so far, by beginning.
    package private(set) var runs: [HandlerRun] = []
    /// Positions in `runs`. Never iterated.
    private var byTask: [TaskID: [Int]] = [:]
    /// What was sent to receivers of callbacks, and by which task.
    package private(set) var callbacks: [(delivery: TaskID, payload: [UInt8])] = []
    /// What the runs of errands were handed, by their positions in `runs`. Never iterated.
    var inputs: [Int: ScenarioTask.Input] = [:]
    private let timeline: Timeline
    /// Called when a run begins or ends, with its position: for checkers that do not want to wait.
    package var observer: ((Int) -> Void)?

    init(timeline: Timeline) { self.timeline = timeline }

    package func runs(of task: TaskID) -> [HandlerRun] { (byTask[task] ?? []).map { runs[$0] } }

    func input(of task: TaskID, _ token: FencingToken) -> ScenarioTask.Input? {
        byTask[task]?.first { runs[$0].token == token }.flatMap { inputs[$0] }
    }

    func recordStart(
        _ task: TaskID, _ token: FencingToken, node: Int, start: Int, worker: Int? = nil, checkpoint: [UInt8] = []
    )
        -> Int
    {
        runs.append(
            HandlerRun(
                task: task, token: token, node: node, start: start, worker: worker, began: timeline.now,
                checkpoint: Int(String(decoding: checkpoint, as: UTF8.self)) ?? 0))
        byTask[task, default: []].append(runs.count - 1)
        observer?(runs.count - 1)
        return runs.count - 1
    }

    func recordCallback(_ delivery: TaskID, _ payload: [UInt8]) { callbacks.append((delivery, payload)) }

    func recordAddition(to workflow: TaskID, _ refs: [String], _ ids: [TaskID], by task: TaskID) {
        let addition = Addition(workflow: workflow, refs: refs, ids: ids, task: task)
        additions.append(addition)
        additionObserver?(addition)
    }

    /// What a run leaves for the next one.
    func makeCheckpoint(for run: Int) -> [UInt8] {
        runs[run].hasRequestedSave = true
        return Array("\(runs[run].checkpoint + 1)".utf8)
    }

    func recordSave(_ run: Int) { runs[run].hasSaved = true }

    func recordPause(_ run: Int) { runs[run].wasPaused = true }

    func recordEnd(_ run: Int, _ end: End) {
        guard runs[run].end == nil else { return }
        runs[run].ended = timeline.now
        runs[run].end = end
        observer?(run)
    }

    /// The process of a node is gone: what it ran will never end.
    func recordProcessExit(node: Int) {
        for index in runs.indices
        where runs[index].node == node && runs[index].worker == nil && runs[index].end == nil {
            recordEnd(index, .interrupted)
        }
    }
}
