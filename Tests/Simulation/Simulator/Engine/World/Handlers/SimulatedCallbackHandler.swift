import ApusPrimitives
import ApusTaskExecution
import ApusTaskLedger

/// The handler that delivers callbacks (webhooks) on simulated nodes. The handler records the payload of every attempt,
/// whether or not the attempt succeeds. Some deliveries fail once or twice, depending on their IDs.
///
/// `@unchecked`: used only on the simulation thread, which also runs the thread pool of each simulated process.
final class SimulatedCallbackHandler: TaskHandler, @unchecked Sendable {
    private let process: VirtualProcess
    private let observations: Observations
    private let node: Int
    private let start: Int

    init(process: VirtualProcess, observations: Observations, node: Int, start: Int) {
        self.process = process
        self.observations = observations
        self.node = node
        self.start = start
    }

    var taskType: String { TaskSpec.deliveryType }

    func run(_ attempt: TaskAttempt) async throws -> [UInt8] {
        guard process.isAlive else { throw CancellationError() }
        let run = observations.recordRunStart(
            attempt.id, attempt.token, number: attempt.number, node: node, nodeStartCount: start)
        observations.recordPayload(attempt.payload, of: attempt.id, readBy: .handler)
        observations.recordCallback(deliveryID: attempt.id, payload: attempt.payload)
        do {
            try await process.sleep(for: .milliseconds(Int64(1 + attempt.id.low % 20)), isCancellable: true)
        } catch {
            recordEnd(ofRunAt: run, as: .cancelled)
            throw error
        }
        let failures: UInt32 = attempt.id.low % 64 == 0 ? 2 : attempt.id.low % 8 == 0 ? 1 : 0
        guard attempt.token.attempt > failures else {
            recordEnd(ofRunAt: run, as: .failed(isRetryable: true))
            throw HandlerError(type: "scripted", message: "the receiver is away", isRetryable: true)
        }
        recordEnd(ofRunAt: run, as: .completed)
        return Array("1".utf8)
    }

    /// Records the end of a run, unless the process is dying and its actions are no longer visible.
    private func recordEnd(ofRunAt run: Int, as end: Observations.End) {
        if process.isAlive { observations.recordRunEnd(run, end) }
    }
}
