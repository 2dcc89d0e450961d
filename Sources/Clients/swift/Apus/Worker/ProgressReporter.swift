import Foundation
import Synchronization

/// Reports the progress of a running attempt.
final class ProgressReporter: Sendable {
    private struct ProgressUpdate: Encodable {
        var progress: Double
        var note: String?
    }

    private struct State {
        /// The most recent progress update that has not been sent yet. Nil if every update has been sent.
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

    /// Queues a progress update. Only the latest update is sent, at most once per second.
    func reportProgress(_ fraction: Double, note: String?) {
        let update = ProgressUpdate(progress: fraction.isNaN ? 0 : min(max(fraction, 0), 1), note: note)
        let needsSender = state.withLock { state in
            state.latest = update
            defer { state.isSending = true }
            return !state.isSending
        }
        if needsSender { Task.onLibraryThread { [self] in await sendPendingUpdates() } }
    }

    private func sendPendingUpdates() async {
        while let update = takeLatestUpdate() {
            if let body = try? JSON.encode(update) {  // Dropped: encoding a number and a string cannot fail.
                // Dropped: a failed request, because progress is informational and the next update replaces it.
                _ = try? await cluster.send(ClusterRequest("POST", path, body), within: .seconds(5))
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
}
