import ApusPrimitives
import ApusService
import ApusTaskLedger
import Foundation

/// The JSON payload of a task from `ScenarioClients` or `TenantClients`.
///
/// Each attempt suspends itself with the element of `pauses` that its checkpoint selects. The attempt after the last
/// pause finishes as `end` specifies.
struct ScenarioTask: Codable, Hashable, Sendable {
    enum End: String, Codable {
        case completes
        /// The attempt fails with a retryable error.
        case failsRetryably = "stumbles"
        /// The attempt fails with a permanent error, until a workflow retry replaces the payload.
        case failsPermanently = "breaks"
    }

    struct Pause: Codable, Hashable {
        var delay: UInt64?
        var tasks: [TaskID] = []
        var signals: [String] = []
        var isAny = false
    }

    /// The queue of all scenario tasks. No plan changes this queue's settings, and bulk changes of dead letters match
    /// none of its tasks.
    static let queue = "errands"

    /// An identifier of this scenario task that is unique within the simulation.
    var number: Int
    /// The duration of one attempt. The value is always even, because a simulated worker saves a checkpoint for some
    /// odd durations (see `HandlerScript.savesCheckpoint`).
    var milliseconds: UInt32
    var end = End.completes
    var pauses: [Pause] = []
    /// The number of attempts of each run that fail with a retryable error first.
    var failingAttempts: UInt32?
    /// Set only for the tasks of `TenantClients`.
    var tenant: String?
    var sharedKey: SharedKey?

    var payload: [UInt8] {
        let encoder = JSONEncoder()
        encoder.outputFormatting = .sortedKeys
        do { return Array(try encoder.encode(self)) } catch { preconditionFailure("\(error)") }
    }

    /// Decodes a payload that holds one scenario task, or an array of merged scenario tasks. Returns an empty array for
    /// any other payload.
    static func decodeAll(from payload: [UInt8]) -> [ScenarioTask] {
        let array = payload.first == UInt8(ascii: "{") ? Array("[".utf8) + payload + "]".utf8 : payload
        // Dropped: a decoding error means another payload type.
        return (try? JSONDecoder().decode([ScenarioTask].self, from: Data(array))) ?? []
    }

    /// Records the end of a handler run on a node or a worker, and returns the outcome of the attempt.
    func finishRun(at runIndex: Int, in observations: Observations) -> LeaseOutcome {
        if let pause = pauses.dropFirst(observations.runs[runIndex].checkpoint).first {
            let suspension = Suspension(
                delay: pause.delay, tasks: pause.tasks, signals: pause.signals, isAny: pause.isAny,
                checkpoint: observations.makeCheckpoint(forRunAt: runIndex))
            observations.recordRunEnd(runIndex, .suspended)
            return .suspended(suspension)
        }
        let end = observations.runs[runIndex].token.attempt <= failingAttempts ?? 0 ? .failsRetryably : end
        guard end != .completes else {
            observations.recordRunEnd(runIndex, .completed)
            return .completed(Array("1".utf8))
        }
        observations.recordRunEnd(runIndex, .failed(isRetryable: end == .failsRetryably))
        return .failed(
            TaskFailure(type: end.rawValue, message: "the errand says so", isRetryable: end == .failsRetryably))
    }

    /// The payload and the awaited outcomes that an attempt received.
    struct Input {
        var scenarioTasks: [ScenarioTask]
        var awaited: [Awaited]
    }
}

extension TaskSpec {
    /// Whether the task was submitted by `ScenarioClients`, or was created for one of their tasks.
    var isScenarioTask: Bool {
        kind.isCompletedExternally || queue == ScenarioTask.queue
            || kind == .workflow && metadata.contains { $0.value.hasPrefix(ScenarioTask.queue) }
    }
}
