import Foundation
import Synchronization

/// Sends requests over HTTP to the current node, and moves on when that node fails or falls silent.
///
/// **Silence.** A healthy node also holds requests, for example while the cluster detects the failure of another node.
/// An idempotent request that is overdue therefore probes `/livez`, and keeps waiting for as long as that responds.
///
/// **Connections.** Waiting for results must not delay other requests, so each of the three kinds has its own limit.
/// Beyond the limit of long polls, a poll does not wait at the node.
final class HTTPTransport: ClusterTransport {
    private static let maxRequests = 64, maxLongPolls = 64, maxShortPolls = 16
    /// More than the limits above and the probes need, so that no request waits inside a pool.
    static let maxConnections = 256
    /// How often a request looks at the progress of its transfer.
    private static let progressInterval = Duration.seconds(1)

    /// An error is thrown by each request, because the settings may come from the environment.
    private let nodes: Result<NodeList, Refused>
    private let pool = Mutex(ConnectionPool())
    private let requests = Permits(maxRequests), longPolls = Permits(maxLongPolls), shortPolls = Permits(maxShortPolls)
    /// The running probe of each node, which concurrent requests share.
    private let probes = Mutex<[Int: Task<Bool, Never>]>([:])

    /// See `NodeList.init`.
    convenience init(_ urls: [String], token: String?) {
        self.init(
            Result { () throws(Refused) in
                _ = try Client.timeoutSetting.get()
                return try NodeList(urls, token: token)
            })
    }

    private init(_ nodes: Result<NodeList, Refused>) { self.nodes = nodes }

    /// A transport that fails over together with this one, but has its own connections and limits.
    func withOwnConnections() -> HTTPTransport { HTTPTransport(nodes) }

    var keys: KeyGenerator? { if case .success(let nodes) = nodes { nodes.keys } else { nil } }

    func send(_ request: ClusterRequest, within timeout: Duration) async throws -> Data {
        let (nodes, deadline) = (try nodes.get(), ContinuousClock.now + timeout)
        var request = request.identifyingCaller
        let isLongPoll = request.wait ?? .zero > .zero && longPolls.tryAcquire()
        let permits = isLongPoll ? longPolls : request.wait == nil ? requests : shortPolls
        if !isLongPoll {
            request.wait = request.wait.map { _ in .zero }
            guard await permits.acquire(within: timeout) else {
                try Task.checkCancellation()
                throw Unavailable(reason: "all connections of this client are busy")
            }
        }
        defer { permits.release() }
        try Task.checkCancellation()

        let node = nodes.current
        let response = try await exchange(request, with: node, of: nodes, deadline: deadline)
        if let advice = response.keyShards, let kind = request.submittedKind { nodes.keys.follow(advice, for: kind) }
        guard response.status >= 300 else { return response.body }
        let error = ProblemDetails.makeError(httpStatus: response.status, responseBody: response.body)
        if error is Unavailable { nodes.recordFailure(of: node) }
        throw error
    }

    private func exchange(
        _ request: ClusterRequest, with node: Int, of nodes: NodeList, deadline: ContinuousClock.Instant
    ) async throws -> NodeResponse {
        let (pool, failoverTime, start) = (pool.withLock { $0 }, nodes.failoverTime, ContinuousClock.now)
        let transfer = Transfer()
        let cancel = try pool.start(
            addingHeaders(to: request, of: nodes), at: url(of: request, at: nodes.urls[node]), transfer: transfer)
        defer { withExtendedLifetime(pool) {} }

        let mayLeaveEarly = request.isIdempotent && nodes.urls.count > 1
        let times = TransferTimes(
            start: start, timeout: deadline - start,
            probeDelay: mayLeaveEarly ? request.expectedDelay + failoverTime : nil, limit: request.limit)
        let result = await result(of: transfer, times: times) {
            await isAlive(node, of: nodes, within: min(failoverTime * 0.6, $0))
        }

        let elapsed = ContinuousClock.now - start
        if case .success(let response) = result {
            let isTypical = mayLeaveEarly && request.wait == nil && request.extraTime == .zero
            if isTypical { nodes.recordLatency(elapsed - request.expectedDelay) }
            return response
        }
        cancel()
        try Task.checkCancellation()
        if case .failure(let error) = result {
            nodes.recordFailure(of: node)
            throw Unavailable(reason: "\(nodes.urls[node]): \(error.reason)")
        }
        // A request that had little time left says nothing about the node.
        if elapsed >= (request.wait ?? .zero) + min(failoverTime, .seconds(1)) {
            nodes.recordSilence(of: node, failoverTime: failoverTime)
            // Behind a load balancer, idle connections may lead to the same frozen node.
            self.pool.withLock { if $0 === pool { $0 = ConnectionPool() } }
        }
        throw Unavailable(reason: "\(nodes.urls[node]): no response within \((elapsed.seconds * 10).rounded() / 10) s")
    }

    /// Returns nil if the node is silent, or the Swift task is cancelled.
    ///
    /// - Parameter isAlive: Probes the node, for at most the given time.
    private func result(of transfer: Transfer, times: TransferTimes, isAlive: (Duration) async -> Bool) async -> Result<
        NodeResponse, Unavailable
    >? {
        var times = times
        while true {
            let wait = min(min(times.nextProbe ?? times.deadline, times.deadline) - .now, Self.progressInterval)
            if let result = await transfer.result.value(within: wait) { return result }
            times.extend(forBytes: transfer.takeByteCount(), at: .now)
            guard !Task.isCancelled, .now < times.deadline else { return nil }
            guard let nextProbe = times.nextProbe, nextProbe <= .now else { continue }
            guard await isAlive(times.deadline - .now) else { return await transfer.result.value(within: .zero) }
            times.recordProbe(at: .now)
        }
    }

    private func isAlive(_ node: Int, of nodes: NodeList, within timeout: Duration) async -> Bool {
        let probe = probes.withLock { probes in
            let probe = probes[node] ?? .onLibraryThread { await self.probe(node, of: nodes, within: timeout) }
            probes[node] = probe
            return probe
        }
        // `probe.value` would ignore both this caller's timeout and its cancellation.
        let answer = Promise<Bool>()
        Task.onLibraryThread { answer.fulfill(with: await probe.value) }
        return await answer.value(within: timeout) ?? false
    }

    private func probe(_ node: Int, of nodes: NodeList, within timeout: Duration) async -> Bool {
        let (pool, transfer) = (pool.withLock { $0 }, Transfer())
        defer { withExtendedLifetime(pool) { probes.withLock { $0[node] = nil } } }
        let request = addingHeaders(to: ClusterRequest("GET", "/livez"), of: nodes)
        // Dropped: an invalid URL, which the request that is waiting would have reported.
        guard let cancel = try? pool.start(request, at: url(of: request, at: nodes.urls[node]), transfer: transfer)
        else { return false }
        if case .success(let response) = await transfer.result.value(within: timeout) { return response.status == 200 }
        cancel()
        return false
    }

    private func addingHeaders(to request: ClusterRequest, of nodes: NodeList) -> ClusterRequest {
        var request = request
        request.headers.merge(TracePropagation.headers) { own, _ in own }
        request.headers["Authorization"] = nodes.authorization
        if request.body != nil, request.headers["Content-Type"] == nil {
            request.headers["Content-Type"] = "application/json"
        }
        return request
    }

    private func url(of request: ClusterRequest, at base: String) throws -> URL {
        guard let url = URL(string: base + request.target) else {
            throw Refused(status: 0, detail: "\"\(request.path)\" is not a valid path")
        }
        return url
    }
}
