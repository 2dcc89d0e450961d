import Foundation

/// Retries, timeouts and long polls.
extension Client {
    /// The default of `timeout`: `APUS_TIMEOUT` in seconds, or else `standardTimeout`.
    package static var timeoutSetting: Result<Duration, Refused> {
        let text =
            getenv("APUS_TIMEOUT").map { String(cString: $0).trimmingCharacters(in: .whitespacesAndNewlines) } ?? ""
        guard !text.isEmpty else { return .success(standardTimeout) }
        guard let seconds = Double(text), seconds > 0 else {
            return .failure(
                Refused(
                    status: 0, detail: "APUS_TIMEOUT must be a positive number of seconds, such as 2.5, got \"\(text)\""
                ))
        }
        return .success(.seconds(min(seconds, 31_536_000)))
    }

    static let standardTimeout = Duration.seconds(30)
    /// How long the first node has to respond, even if it is alive. The time doubles whenever it was not enough.
    private static let firstTryTimeout = Duration.seconds(10)
    /// A frozen node is noticed only when a long poll is overdue, so polls are short.
    private static let maxPollWait = Duration.seconds(5)
    /// The time after the end of a wait in which its last request must complete.
    static let finalPollTime = Duration.seconds(2)

    /// Sends a request, and retries on other nodes until it succeeds or `timeout` has elapsed.
    ///
    /// - Parameter limit: A time by which this method returns in any case.
    func send(_ request: ClusterRequest, limit: ContinuousClock.Instant? = nil) async throws -> Data {
        let waitEnd = ContinuousClock.now + (request.wait ?? .zero)
        let retryEnd = min(waitEnd + timeout, limit ?? waitEnd + timeout)
        let end = min(retryEnd + request.extraTime, limit ?? retryEnd + request.extraTime)
        var (request, tryTimeout, backoff) = (request, Self.firstTryTimeout, Duration.milliseconds(50))
        request.limit = limit
        while true {
            let start = ContinuousClock.now
            request.wait = request.wait.map { _ in max(waitEnd - start, .zero) }
            do {
                return try await cluster.send(
                    request, within: min(tryTimeout + request.expectedDelay + request.extraTime, end - start))
            } catch let error as Unavailable {
                LibraryMetrics.countFailedRequest()
                // A last try with almost no time would only replace the cause by a timeout.
                guard .now + backoff * 2 < retryEnd else { throw error }
            }
            if .now - start >= tryTimeout { tryTimeout *= 2 }
            await Task.sleepUnlessCancelled(for: backoff * Double.random(in: 0.5...1))
            try Task.checkCancellation()
            backoff = min(.seconds(1), backoff * 2)
        }
    }

    /// Polls a task until `check` returns a value, and returns at most `finalPollTime` after `deadline`.
    ///
    /// - Parameters:
    ///   - waits: The first and the longest time that the node may hold a poll. The time doubles with each poll.
    ///   - check: Receives each response.
    /// - Throws: `WaitTimedOut` after `deadline`.
    func poll<Value>(
        task id: String, until deadline: ContinuousClock.Instant,
        waits: ClosedRange<Duration> = maxPollWait...maxPollWait,
        check: (Data) async throws -> Value?
    ) async throws -> Value {
        var request = ClusterRequest("GET", "/api/tasks/\(try Self.escapedPathSegment(id))")
        var (maxWait, pause) = (waits.lowerBound, Duration.milliseconds(250))
        while true {
            let start = ContinuousClock.now
            let wait = min(max(deadline - start, .zero), maxWait)
            request.wait = wait
            if let value = try await check(send(request, limit: deadline + Self.finalPollTime)) { return value }
            guard .now < deadline else { throw WaitTimedOut(id: id) }
            // A poll returns early if the client has too many long polls, or if the node is stopping.
            await Task.sleepUnlessCancelled(for: min(start + wait - .now, pause * Double.random(in: 0.5...1)))
            try Task.checkCancellation()
            (maxWait, pause) = (min(maxWait * 2, waits.upperBound), min(pause * 2, .seconds(2)))
        }
    }
}
