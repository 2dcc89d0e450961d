import Foundation
import Synchronization

/// Says how far one attempt is while it runs, and saves what the next one can go on from.
final class ProgressReporter: Sendable {
    private struct News: Encodable {
        var progress: Double
        var note: String?
    }

    private struct Saving<Checkpoint: Encodable>: Encodable { var checkpoint: Checkpoint }

    private struct State {
        /// Not told yet.
        var latest: News?
        var isTelling = false
    }

    private let cluster: any Cluster
    private let path: String
    private let state = Mutex(State())

    init(_ lease: String, at cluster: any Cluster) {
        self.cluster = cluster
        path = "/api/leases/\(lease)/progress"
    }

    /// The latest word goes out, at most once a second.
    func progress(_ fraction: Double, _ note: String?) {
        let news = News(progress: fraction.isNaN ? 0 : min(max(fraction, 0), 1), note: note)
        let isFirst = state.withLock { state in
            state.latest = news
            defer { state.isTelling = true }
            return !state.isTelling
        }
        if isFirst { Task.detached { [self] in await tell() } }
    }

    private func tell() async {
        while let news = next() {
            if let body = try? JSONEncoder().encode(news) {  // Dropped: a number and a text can always be written.
                // Dropped: a later word says more.
                _ = try? await cluster.once("POST", path, body, headers: [:], within: .seconds(5))
            }
            await Task.pause(for: .seconds(1))
        }
    }

    private func next() -> News? {
        state.withLock { state in
            defer { state.latest = nil }
            state.isTelling = state.latest != nil
            return state.latest
        }
    }

    func save(_ checkpoint: some Encodable & Sendable) async throws {
        do {
            _ = try await cluster.ask("POST", path, try JSON.encoder().encode(Saving(checkpoint: checkpoint)))
        } catch let error as Refused where error.status == 410 {
            throw CancellationError()
        }
    }
}
