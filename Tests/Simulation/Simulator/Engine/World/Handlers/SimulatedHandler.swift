import ApusPrimitives
import ApusService
package import ApusTaskExecution
package import ApusTaskLedger

/// The handler for the two simulated task types. The handler follows the `HandlerScript` or `ScenarioTask` in the
/// payload on the virtual clock, and records each run in `Observations`.
///
/// `@unchecked`: used only on the simulation thread, which also runs the thread pool of each simulated process.
package final class SimulatedHandler: TaskHandler, @unchecked Sendable {
    package static let taskType = "simulated"
    /// A task type for which one node may have no handler; see `WorldSettings.nodeWithoutRareType`.
    package static let rareType = "rare"

    package let taskType: String

    private let process: VirtualProcess
    private let observations: Observations
    private let node: Int
    private let start: Int

    init(_ taskType: String, process: VirtualProcess, observations: Observations, node: Int, start: Int) {
        self.taskType = taskType
        self.process = process
        self.observations = observations
        self.node = node
        self.start = start
    }

    package func runsInline(_ spec: TaskSpec) -> Bool { HandlerScript(spec.payload)?.runsInline ?? false }

    package func run(_ attempt: TaskAttempt) async throws -> [UInt8] {
        guard process.isAlive else { throw CancellationError() }
        observations.recordPayload(attempt.payload, of: attempt.id, readBy: .handler)
        let run = observations.recordRunStart(
            attempt.id, attempt.token, number: attempt.number, node: node, nodeStartCount: start,
            checkpoint: attempt.checkpoint)
        guard let script = HandlerScript(attempt.payload) else {
            let scenarioTasks = ScenarioTask.decodeAll(from: attempt.payload)
            if let scenarioTask = scenarioTasks.first {
                observations.inputs[run] = ScenarioTask.Input(scenarioTasks: scenarioTasks, awaited: attempt.awaited)
                return try await runScenarioTask(scenarioTask, runIndex: run)
            }
            recordEnd(ofRunAt: run, as: .failed(isRetryable: false))
            throw HandlerError.invalidPayload("the payload is no script of the simulator")
        }
        let length = script.outcome == .hangs ? Duration.seconds(1_000_000) : .milliseconds(Int64(script.milliseconds))
        let isCancellable = script.outcome != .ignoresCancellation
        do {
            if script.children > 0, let workflow = attempt.workflow {
                try await process.sleep(for: length / 2, isCancellable: isCancellable)
                try await addChildSteps(to: workflow, following: script, addedBy: attempt.id)
                try await process.sleep(for: length / 2, isCancellable: isCancellable)
            } else if script.savesCheckpoint {
                try await process.sleep(for: length / 2, isCancellable: isCancellable)
                attempt.reportProgress(0.5, "half of it")
                // Dropped: a failed checkpoint save is safe, because the handler continues without it.
                if (try? await attempt.saveCheckpoint(observations.makeCheckpoint(forRunAt: run))) != nil,
                    process.isAlive
                {
                    observations.recordCheckpointSaved(runIndex: run)
                }
                try await process.sleep(for: length / 2, isCancellable: isCancellable)
            } else if !script.runsInline {
                try await process.sleep(for: length, isCancellable: isCancellable)
            }
        } catch let error as HandlerError {
            recordEnd(ofRunAt: run, as: .failed(isRetryable: error.isRetryable))
            throw error
        } catch {
            recordEnd(ofRunAt: run, as: .cancelled)
            throw error
        }
        let isFailing = attempt.token.attempt <= script.failures
        switch script.outcome {
        case .completes where !isFailing, .ignoresCancellation where !isFailing, .hangs:
            recordEnd(ofRunAt: run, as: .completed)
            return script.result
        case .completes, .ignoresCancellation, .fails:
            recordEnd(ofRunAt: run, as: .failed(isRetryable: true))
            throw HandlerError(type: "scripted", message: "the script says so", isRetryable: true)
        case .failsPermanently:
            recordEnd(ofRunAt: run, as: .failed(isRetryable: isFailing))
            throw HandlerError(type: "scripted", message: "the script says so", isRetryable: isFailing)
        }
    }

    private func runScenarioTask(_ scenarioTask: ScenarioTask, runIndex run: Int) async throws -> [UInt8] {
        do {
            try await process.sleep(for: .milliseconds(Int64(scenarioTask.milliseconds)), isCancellable: true)
        } catch {
            recordEnd(ofRunAt: run, as: .cancelled)
            throw error
        }
        guard process.isAlive else { throw CancellationError() }
        switch scenarioTask.finishRun(at: run, in: observations) {
        case .completed(let result): return result
        case .suspended(let suspension): throw AttemptSuspended(suspension)
        case .failed(let failure):
            throw HandlerError(type: failure.type, message: failure.message, isRetryable: failure.isRetryable)
        case .released, .unstarted, .interrupted: throw CancellationError()
        }
    }

    /// Adds the script's child steps to the workflow, as a chain. Every attempt adds all steps again, and some attempts
    /// send two concurrent requests, to test that duplicates are ignored.
    private func addChildSteps(to workflow: WorkflowAccess, following script: HandlerScript, addedBy task: TaskID)
        async throws
    {
        let refs = script.childRefs(of: workflow.ref)
        let children = zip(refs, script.childScripts).enumerated().map { index, child in
            ChildTask(
                ref: child.0, taskType: Self.taskType, payload: child.1.payload,
                dependsOn: index > 0 ? [index - 1] : [])
        }
        func addAndRecordChildren() async throws {
            let ids = try await workflow.addChildTasks(children)
            guard process.isAlive else { throw CancellationError() }
            observations.recordAddedSteps(to: workflow.id, refs: refs, ids: ids, by: task)
        }
        guard script.milliseconds % 2 == 0 else { return try await addAndRecordChildren() }
        async let other: Void = addAndRecordChildren()
        try await addAndRecordChildren()
        try await other
    }

    /// Records the end of a run, unless the process is dying and its actions are no longer visible.
    private func recordEnd(ofRunAt run: Int, as end: Observations.End) {
        if process.isAlive { observations.recordRunEnd(run, end) }
    }
}
