import ApusPrimitives
import ApusService
import ApusTaskLedger
import Foundation

/// The payload of a simulated task that takes requests in, waits, or is a step of a workflow that is mended.
///
/// Each attempt makes the pause that its checkpoint names. After the last one it ends as `end` says.
struct ScenarioTask: Codable, Hashable, Sendable {
    enum End: String, Codable {
        case completes
        /// It fails, and a retry may help.
        case failsRetryably = "stumbles"
        /// It fails for good, until it gets another payload.
        case failsPermanently = "breaks"
    }

    struct Pause: Codable, Hashable {
        var delay: UInt64?
        var tasks: [TaskID] = []
        var signals: [String] = []
        var isAny = false
    }

    /// No plan changes its settings, and sweeps for the failures of scripts find nothing in it.
    static let queue = "errands"

    /// Unique in the run.
    var number: Int
    /// Even, so that a worker saves no checkpoint in the middle.
    var milliseconds: UInt32
    var end = End.completes
    var pauses: [Pause] = []

    var payload: [UInt8] {
        let encoder = JSONEncoder()
        encoder.outputFormatting = .sortedKeys
        do { return Array(try encoder.encode(self)) } catch { preconditionFailure("\(error)") }
    }

    /// One, or those that a task has gathered; none: it is another payload.
    static func decodeAll(from payload: [UInt8]) -> [ScenarioTask] {
        let array = payload.first == UInt8(ascii: "{") ? Array("[".utf8) + payload + "]".utf8 : payload
        return (try? JSONDecoder().decode([ScenarioTask].self, from: Data(array))) ?? []  // Dropped: it is no errand.
    }

    /// Ends a run, in a slot or at a worker.
    func finish(_ run: Int, _ observations: Observations) -> LeaseOutcome {
        if let pause = pauses.dropFirst(observations.runs[run].checkpoint).first {
            let suspension = Suspension(
                delay: pause.delay, tasks: pause.tasks, signals: pause.signals, isAny: pause.isAny,
                checkpoint: observations.makeCheckpoint(for: run))
            observations.recordEnd(run, .suspended)
            return .suspended(suspension)
        }
        guard end != .completes else {
            observations.recordEnd(run, .completed)
            return .completed(Array("1".utf8))
        }
        observations.recordEnd(run, .failed(isRetryable: end == .failsRetryably))
        return .failed(
            TaskFailure(type: end.rawValue, message: "the errand says so", isRetryable: end == .failsRetryably))
    }

    /// What an attempt was handed.
    struct Input {
        var scenarioTasks: [ScenarioTask]
        var awaited: [Awaited]
    }
}

extension TaskSpec {
    /// It comes from `ErrandClients`, or from what they have submitted.
    var isScenarioTask: Bool {
        isExternalWait || queue == ScenarioTask.queue
            || isWorkflow && metadata.contains { $0.value.hasPrefix(ScenarioTask.queue) }
    }
}
