import ApusAPIModel
import ApusPrimitives
import ApusWebClient
import Foundation
import HTTPTypes

/// Asks the nodes of a cluster over HTTP: one request to one node, or the same to all and the first answer wins.
///
/// Nothing is sent twice: a submission that is not answered may have been accepted.
struct ClusterClient: Sendable {
    struct Response: Sendable {
        var status: UInt
        var body: [UInt8]
        /// The node that gave it.
        var url: String
    }

    /// `http://HOST:PORT` of every node that may be asked.
    let nodes: [String]

    /// How long it is waited for a node that is asked whether it is there.
    static let probeTimeout = Duration.milliseconds(800)

    /// What TLS may add: two more ways there and back, and reading the system's authorities.
    private static let handshakeTimeout = Duration.seconds(3)

    /// Never shut down: it lives as long as the process.
    static let httpClient = Result {
        // The variable by which Python, and most programs with OpenSSL, are told of an own authority.
        let authorities = ProcessInfo.processInfo.environment["SSL_CERT_FILE"].flatMap { $0.isEmpty ? nil : $0 }
        return try HTTPClient(name: "apus-client", authorities: authorities)
    }

    static func isReady(_ node: String) async -> Bool {
        // Dropped: who does not answer is not ready.
        (try? await send(.get, "/readyz", to: node, timeout: probeTimeout).status) == 200
    }

    /// Why a node takes no requests, as it says itself; nil: it does, or says nothing.
    static func notReadyReason(of node: String) async -> String? {
        // Dropped: the failure that it would explain is told.
        guard let response = try? await send(.get, "/readyz", to: node, timeout: probeTimeout), response.status != 200
        else {
            return nil
        }
        // Dropped: the failure that it would explain is told.
        return (try? response.decoded(as: ProblemDocument.self))?.detail
    }

    /// A node gave no answer.
    struct TransportError: Error {
        var failure: CommandFailure
        /// The request may have arrived: what it asks for may have been done.
        var mayHaveArrived: Bool

        init(_ message: String, mayHaveArrived: Bool) {
            failure = CommandFailure(message, code: 2)
            self.mayHaveArrived = mayHaveArrived
        }
    }

    /// Sends one request to one node. Throws a sentence when there is no answer within `limit`.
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

    /// The same. Throws `NoAnswer`, or that it was cancelled.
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

    /// A page of tasks, or the result of one, with room.
    private static let maxResponseBytes = Limits.bodyBytes

    /// Sends a GET to every node at once; the first answer that satisfies `isGood` wins, else any answer. Throws if there is
    /// none in time.
    func firstResponse(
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

    /// A node that takes requests; one that is draining or fenced only if there is no better.
    func reachableNode() async throws -> String {
        try await firstResponse("/readyz") { $0.status == 200 }.url
    }

    /// Asks a living node, and understands its answer.
    func request<Document: Decodable>(
        _ method: HTTPRequest.Method, _ path: String, body: [UInt8]? = nil, timeout: Duration = .seconds(10),
        as type: Document.Type
    ) async throws -> (document: Document, response: Response) {
        let response = try await Self.send(method, path, to: try await reachableNode(), body: body, timeout: timeout)
        return (try response.exactDocument(as: type), response)
    }

    /// Deletes a resource. The response to a successful request has no body.
    func delete(_ path: String, timeout: Duration = .seconds(12)) async throws -> Response {
        let response = try await Self.send(.delete, path, to: try await reachableNode(), timeout: timeout)
        guard response.status == 204 else { throw response.problem }
        return response
    }
}

extension ClusterClient.Response {
    /// The document in a good answer; a problem document is thrown as a sentence.
    func document<Document: Decodable>(as type: Document.Type) throws -> Document {
        guard (200..<300).contains(status) else { throw problem }
        return try decoded(as: type)
    }

    /// The document in an answer of any status.
    func decoded<Document: Decodable>(as type: Document.Type) throws -> Document {
        do {
            return try JSONDecoder().decode(type, from: Data(body))
        } catch {
            throw CommandFailure(
                "unexpected response from \(url); check that it is an Apus node of a compatible version: \(error)")
        }
    }

    /// What a bad answer says.
    var problem: CommandFailure {
        // Whatever is in front of a node (a proxy) may answer something else.
        // Dropped: the answer itself is told.
        guard let problem = try? JSONDecoder().decode(ProblemDocument.self, from: Data(body)) else {
            return CommandFailure(
                "\(url) returned HTTP \(status): \(String(decoding: body.prefix(200), as: UTF8.self))")
        }
        var failure = CommandFailure(problem.message(arguments: CommandLine.arguments))
        failure.problem = JSONWriter.bytes(of: problem)
        return failure
    }
}
