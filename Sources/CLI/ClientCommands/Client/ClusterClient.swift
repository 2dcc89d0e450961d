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

    /// The URLs (`http://HOST:PORT`) of all nodes that this client may contact.
    let nodes: [String]

    /// The timeout of a request that checks whether a node is reachable.
    static let probeTimeout = Duration.milliseconds(800)

    /// Extra time allowed for TLS: two more round trips, and loading the system's CA certificates.
    private static let handshakeTimeout = Duration.seconds(3)

    /// The shared HTTP client. It lives as long as the process and is never shut down.
    static let httpClient = Result {
        // Python and most programs that use OpenSSL read a private CA from the same variable.
        let authorities = ProcessInfo.processInfo.environment["SSL_CERT_FILE"].flatMap { $0.isEmpty ? nil : $0 }
        return try HTTPClient(name: "apus-client", authorities: authorities)
    }

    static func isNodeReady(_ node: String) async -> Bool {
        // Dropped: a node that does not respond is not ready.
        (try? await send(.get, "/readyz", to: node, timeout: probeTimeout).status) == 200
    }

    /// Returns the reason that a node reports for not being ready, or nil if the node is ready or gives no reason.
    static func notReadyReason(of node: String) async -> String? {
        // Dropped: the caller reports its own error without the reason.
        guard let response = try? await send(.get, "/readyz", to: node, timeout: probeTimeout), response.status != 200
        else {
            return nil
        }
        // Dropped: the caller reports its own error without the reason.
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
        _ method: HTTPRequest.Method, _ path: String, to node: String, body: [UInt8]? = nil,
        type: String = "application/json", timeout: Duration
    ) async throws -> Response {
        do {
            return try await sendRaw(method, path, to: node, body: body, type: type, timeout: timeout)
        } catch let transportError as TransportError {
            throw transportError.failure
        }
    }

    /// Sends one request to one node. Throws `TransportError` if no response arrives, or `CancellationError`.
    static func sendRaw(
        _ method: HTTPRequest.Method, _ path: String, to node: String, body: [UInt8]? = nil,
        type: String = "application/json", timeout: Duration
    ) async throws -> Response {
        var headers: HTTPFields = [.accept: "application/json"]
        if body != nil { headers[.contentType] = type }
        try Credentials.current.addAuthorization(&headers, for: node)
        var httpRequest = OutboundRequest(
            method, node + path, headers: headers, body: body, timeout: timeout, maxResponseBytes: maxResponseBytes)
        httpRequest.connectTimeout = .seconds(2)
        let client = try httpClient.get()
        do throws(ApusWebClient.TransferError) {
            let response = try await client.send(httpRequest)
            guard !response.isTruncated else {
                throw .broken("the response is larger than \(ByteSize.format(maxResponseBytes))")
            }
            return Response(status: UInt(response.status), body: response.body, url: node)
        } catch {
            switch error {
            case .cancelled: throw CancellationError()
            case .timedOut(let isSent):
                throw TransportError("\(node) did not respond within \(timeout.argumentText)", mayHaveArrived: isSent)
            case .unreachable, .unknownHost, .refused:
                throw TransportError("cannot connect to \(node)", mayHaveArrived: false)
            case .insecure(let reason):
                var transportError = TransportError(
                    "TLS connection to \(node) failed: \(reason); to trust a private certificate authority, set SSL_CERT_FILE",
                    mayHaveArrived: false)
                transportError.failure.isTLSFailure = true
                throw transportError
            case .broken(let reason):
                throw TransportError("the request to \(node) failed: \(reason)", mayHaveArrived: true)
            }
        }
    }

    /// The response size limit, which is large enough for a page of tasks or one task's result.
    private static let maxResponseBytes = Limits.bodyBytes

    /// Sends a GET to all nodes concurrently, and returns the first response that satisfies `isAcceptable`.
    ///
    /// If no response is acceptable, returns the first one that arrived. Throws if no node responds in time.
    func fetchFirstAcceptableResponse(
        _ path: String, within timeout: Duration = ClusterClient.probeTimeout,
        _ isAcceptable: @escaping @Sendable (Response) -> Bool
    ) async throws -> Response {
        var tlsFailure: CommandFailure?
        let response = await withTaskGroup(of: Result<Response, any Error>.self) { group in
            for node in nodes {
                let timeout = node.hasPrefix("https:") ? timeout + Self.handshakeTimeout : timeout
                group.addTask {
                    do {
                        return .success(try await Self.sendRaw(.get, path, to: node, timeout: timeout))
                    } catch {
                        return .failure(error)
                    }
                }
            }
            var fallback: Response?
            for await outcome in group {
                if case .failure(let transportError as TransportError) = outcome, transportError.failure.isTLSFailure {
                    tlsFailure = transportError.failure
                }
                guard case .success(let response) = outcome else { continue }
                if isAcceptable(response) {
                    group.cancelAll()
                    return Response?.some(response)
                }
                fallback = fallback ?? response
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

    /// Returns the URL of a ready node. Falls back to a draining or fenced node if no node is ready.
    func findReachableNodeURL() async throws -> String {
        try await fetchFirstAcceptableResponse("/readyz") { $0.status == 200 }.url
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
    func delete(_ path: String, timeout: Duration = .seconds(12)) async throws -> Response {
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
        // Dropped: the raw body is reported instead.
        guard let problem = try? JSONDecoder().decode(ProblemDocument.self, from: Data(body)) else {
            return CommandFailure(
                "\(url) returned HTTP \(status): \(String(decoding: body.prefix(200), as: UTF8.self))")
        }
        var failure = CommandFailure(problem.message(arguments: CommandLine.arguments))
        failure.problem = JSONWriter.encodedBytes(of: problem)
        return failure
    }
}
