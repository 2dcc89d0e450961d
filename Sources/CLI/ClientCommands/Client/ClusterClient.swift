import ApusAPIModel
import ApusPrimitives
import ApusWebClient
import Foundation
import HTTPTypes

/// The HTTP client of the command line. It sends a request to one node, or sends a GET to all nodes and uses the first
/// acceptable response.
///
/// Requests are never retried, because a submission that got no response may still have been accepted.
struct ClusterClient: Sendable {
    struct Response: Sendable {
        var status: UInt
        var body: [UInt8]
        /// The URL of the node that sent the response.
        var url: String
    }

    /// The URLs (`http://HOST:PORT`, with an optional path prefix) of all nodes that this client may contact.
    let nodes: [String]

    /// How long to wait for a node when there is an alternative: the response of another node, or a later attempt.
    static let probeTimeout = Duration.milliseconds(800)

    /// How long to wait for any response before reporting that no node is reachable. A node can be far away or busy,
    /// and it waits for its unresponsive peers before it reports on the cluster.
    static let unreachableTimeout = Duration.seconds(5)

    /// Extra time allowed for TLS: two more round trips, and loading the system's CA certificates.
    private static let handshakeTimeout = Duration.seconds(3)

    /// The shared HTTP client. It lives as long as the process and is never shut down.
    static let httpClient = Result {
        // `SSL_CERT_FILE` names a private certificate authority, as it does for Python and most programs that use
        // OpenSSL.
        let authorities = ProcessInfo.processInfo.environment["SSL_CERT_FILE"].flatMap { $0.isEmpty ? nil : $0 }
        return try HTTPClient(name: "apus-client", authorities: authorities)
    }

    static func isNodeReady(at nodeURL: String) async -> Bool {
        // Dropped: the request error, because a node that does not respond counts as not ready.
        (try? await send(.get, "/readyz", to: nodeURL, timeout: probeTimeout).status) == 200
    }

    /// Returns the reason that a node reports for not being ready, or nil if the node is ready or gives no reason.
    static func fetchNotReadyReason(from nodeURL: String) async -> String? {
        // Dropped: the request error, because the reason is only an optional detail of the caller's message.
        guard let response = try? await send(.get, "/readyz", to: nodeURL, timeout: probeTimeout),
            response.status != 200
        else {
            return nil
        }
        // Dropped: the decoding error, because the reason is only an optional detail of the caller's message.
        return (try? response.decodeBodyIgnoringStatus(as: ProblemDocument.self))?.detail
    }

    /// The error for a request that got no response.
    struct TransportError: Error {
        var failure: CommandFailure
        /// True if the node may have received the request, and so may have executed it.
        var mayHaveArrived: Bool

        init(_ message: String, mayHaveArrived: Bool) {
            failure = CommandFailure(message, code: 2)
            self.mayHaveArrived = mayHaveArrived
        }
    }

    /// Sends one request to one node. Throws a `CommandFailure` if no response arrives within `timeout`.
    static func send(
        _ method: HTTPRequest.Method, _ path: String, to nodeURL: String, body: [UInt8]? = nil,
        contentType: String = "application/json", timeout: Duration
    ) async throws -> Response {
        do {
            return try await sendThrowingTransportError(
                method, path, to: nodeURL, body: body, contentType: contentType, timeout: timeout)
        } catch let transportError as TransportError {
            throw transportError.failure
        }
    }

    /// Sends one request to one node. Throws `TransportError` if no response arrives, or `CancellationError`.
    static func sendThrowingTransportError(
        _ method: HTTPRequest.Method, _ path: String, to nodeURL: String, body: [UInt8]? = nil,
        contentType type: String = "application/json", timeout: Duration
    ) async throws -> Response {
        var headers: HTTPFields = [.accept: "application/json"]
        if body != nil { headers[.contentType] = type }
        try Credentials.current.addAuthorization(to: &headers, forNodeURL: nodeURL)
        var httpRequest = OutboundRequest(
            method, nodeURL + path, headers: headers, body: body, timeout: timeout, maxResponseBytes: maxResponseBytes)
        httpRequest.connectTimeout = .seconds(2)
        let client = try httpClient.get()
        do throws(ApusWebClient.TransferError) {
            let response = try await client.send(httpRequest)
            guard !response.isTruncated else {
                throw .broken("the response is larger than \(ByteSize.format(maxResponseBytes))")
            }
            return Response(status: UInt(response.status), body: response.body, url: nodeURL)
        } catch {
            switch error {
            case .cancelled: throw CancellationError()
            case .timedOut(let isSent):
                throw TransportError(
                    "\(nodeURL) did not respond within \(timeout.argumentText)", mayHaveArrived: isSent)
            case .unreachable, .unknownHost, .refused:
                throw TransportError("cannot connect to \(nodeURL)", mayHaveArrived: false)
            case .insecure(let reason):
                var transportError = TransportError(
                    "TLS connection to \(nodeURL) failed: \(reason)\(advice(forTLSFailure: reason))",
                    mayHaveArrived: false)
                transportError.failure.isTLSFailure = true
                throw transportError
            case .broken(let reason):
                throw TransportError("the request to \(nodeURL) failed: \(reason)", mayHaveArrived: true)
            }
        }
    }

    /// libcurl has one error code for all certificate problems, so only its message tells them apart.
    private static func advice(forTLSFailure reason: String) -> String {
        if reason.contains("subject name") {
            "; use a host that the certificate lists, or issue a certificate that lists this one"
        } else if reason.contains("wrong version number") {
            "; if the node has no certificate, use http://"
        } else if reason.contains(/self.signed|issuer/) {
            "; to trust a private certificate authority, set SSL_CERT_FILE"
        } else {
            ""
        }
    }

    /// The response size limit, which is large enough for a page of tasks or one task's result.
    private static let maxResponseBytes = Limits.bodyBytes

    /// Sends a GET to all nodes concurrently, and returns the first response that satisfies `isAcceptable`.
    ///
    /// If no response is acceptable within `timeout`, returns the first one that arrives. Throws if no node responds
    /// within `unreachableTimeout`.
    func fetchFirstAcceptableResponse(
        _ path: String, within timeout: Duration = ClusterClient.probeTimeout,
        where isAcceptable: @escaping @Sendable (Response) -> Bool
    ) async throws -> Response {
        let handshake = nodes.contains { $0.hasPrefix("https:") } ? Self.handshakeTimeout : .zero
        let requestTimeout = max(timeout, Self.unreachableTimeout) + handshake
        var tlsFailure: CommandFailure?
        // A nil element means that `timeout` has expired.
        let response = await withTaskGroup(of: Result<Response, any Error>?.self) { group in
            defer { group.cancelAll() }
            for nodeURL in nodes {
                group.addTask {
                    do {
                        return .success(
                            try await Self.sendThrowingTransportError(.get, path, to: nodeURL, timeout: requestTimeout))
                    } catch {
                        return .failure(error)
                    }
                }
            }
            group.addTask {
                _ = await Task.sleepUntilElapsedOrCancelled(for: timeout + handshake)
                return nil
            }
            var fallback: Response?
            var (pendingCount, isExpired) = (nodes.count, false)
            while pendingCount > 0, !isExpired || fallback == nil, let event = await group.next() {
                if event == nil { isExpired = true } else { pendingCount -= 1 }
                switch event {
                case .success(let response) where isAcceptable(response): return Response?.some(response)
                case .success(let response): fallback = fallback ?? response
                case .failure(let error as TransportError) where error.failure.isTLSFailure: tlsFailure = error.failure
                case .failure, nil: break
                }
            }
            return fallback
        }
        if let response { return response }
        if let tlsFailure { throw tlsFailure }
        guard !nodes.isEmpty else {
            throw CommandFailure("no local node is running; start the cluster with `\(programName) up`", code: 2)
        }
        throw CommandFailure("no node is reachable; tried \(nodes.joined(separator: ", "))", code: 2)
    }

    /// Returns the URL of a ready node. If no node is ready, returns a node that responded as not ready, such as a
    /// draining or fenced node.
    func findReachableNodeURL(within timeout: Duration = ClusterClient.probeTimeout) async throws -> String {
        try await fetchFirstAcceptableResponse("/readyz", within: timeout) { $0.status == 200 }.url
    }

    /// Sends a request to a reachable node and decodes the response.
    func request<Document: Decodable>(
        _ method: HTTPRequest.Method, _ path: String, body: [UInt8]? = nil, timeout: Duration = .seconds(10),
        as type: Document.Type
    ) async throws -> (document: Document, response: Response) {
        let response = try await Self.send(
            method, path, to: try await findReachableNodeURL(), body: body, timeout: timeout)
        return (try response.decodePreservingUserJSON(as: type), response)
    }

    /// Deletes a resource. The response to a successful request has no body.
    func deleteResource(at path: String, timeout: Duration = .seconds(12)) async throws -> Response {
        let response = try await Self.send(.delete, path, to: try await findReachableNodeURL(), timeout: timeout)
        guard response.status == 204 else { throw response.problem }
        return response
    }
}

extension ClusterClient.Response {
    /// Decodes the body of a 2xx response. Throws a `CommandFailure` for any other status.
    func decodeSuccessBody<Document: Decodable>(as type: Document.Type) throws -> Document {
        guard (200..<300).contains(status) else { throw problem }
        return try decodeBodyIgnoringStatus(as: type)
    }

    /// Decodes the body regardless of the status.
    func decodeBodyIgnoringStatus<Document: Decodable>(as type: Document.Type) throws -> Document {
        do {
            return try JSONDecoder().decode(type, from: Data(body))
        } catch {
            throw CommandFailure(
                "unexpected response from \(url); check that it is an Apus node of a compatible version: \(error)")
        }
    }

    /// The error described by the body of an unsuccessful response.
    var problem: CommandFailure {
        // A proxy in front of the node may respond with something other than a problem document.
        // Dropped: the decoding error, because the message shows the start of the raw body instead.
        guard let problem = try? JSONDecoder().decode(ProblemDocument.self, from: Data(body)) else {
            return CommandFailure(
                "\(url) returned HTTP \(status): \(String(decoding: body.prefix(200), as: UTF8.self))")
        }
        var failure = CommandFailure(problem.errorMessage(commandLineArguments: CommandLine.arguments))
        failure.problem = JSONWriter.encodedBytes(of: problem)
        return failure
    }
}
