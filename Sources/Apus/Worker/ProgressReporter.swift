import Foundation
import Synchronization

/// Says how far one attempt is while it runs, and saves what the next one can go on from.
final class ProgressReporter: Sendable {
    private struct ProgressUpdate: Encodable {
        var progress: Double
        var note: String?
    }

    private struct CheckpointBody<Checkpoint: Encodable>: Encodable { var checkpoint: Checkpoint }

    private struct State {
        /// Not told yet.
        var latest: ProgressUpdate?
        var isSending = false
    }

    private let cluster: any ClusterTransport
    private let path: String
    private let state = Mutex(State())

    init(_ lease: String, at cluster: any ClusterTransport) {
        self.cluster = cluster
        path = "/api/leases/\(lease)/progress"
    }

    /// The latest word goes out, at most once a second.
    func reportProgress(_ fraction: Double, _ note: String?) {
        let update = ProgressUpdate(progress: fraction.isNaN ? 0 : min(max(fraction, 0), 1), note: note)
        let needsSender = state.withLock { state in
            state.latest = update
            defer { state.isSending = true }
            return !state.isSending
        }
        if needsSender { Task.detached { [self] in await sendPendingUpdates() } }
    }

    private func sendPendingUpdates() async {
        while let update = takeLatestUpdate() {
            if let body = try? JSONEncoder().encode(update) {  // Dropped: a number and a text can always be written.
                // Dropped: a later word says more.
                _ = try? await cluster.sendOnce("POST", path, body, headers: [:], within: .seconds(5))
            }
            await Task.sleepUnlessCancelled(for: .seconds(1))
        }
    }

    private func takeLatestUpdate() -> ProgressUpdate? {
        state.withLock { state in
            defer { state.latest = nil }
            state.isSending = state.latest != nil
            return state.latest
        }
    }

    func save(_ checkpoint: some Encodable & Sendable) async throws {
        do {
            _ = try await cluster.sendWithRetry(
                "POST", path, try JSON.encoder().encode(CheckpointBody(checkpoint: checkpoint)))
        } catch let error as Refused where error.status == 410 {
            throw CancellationError()
        }
    }
}
