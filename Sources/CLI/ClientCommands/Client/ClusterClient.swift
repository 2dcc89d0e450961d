import ApusAPIModel
import ApusPrimitives
import ApusWebClient
import Foundation
import HTTPTypes

/// Asks the nodes of a cluster over HTTP: one request to one node, or the same to all and the first answer wins.
///
/// Nothing is sent twice: a submission that is not answered may have been accepted.
struct ClusterClient: Sendable {
    struct Answer: Sendable {
        var status: UInt
        var body: [UInt8]
        /// The node that gave it.
        var url: String
    }

    /// `http://HOST:PORT` of every node that may be asked.
    let nodes: [String]

    /// How long it is waited for a node that is asked whether it is there.
    static let probeLimit = Duration.milliseconds(800)

    /// What TLS may add: two more ways there and back, and reading the system's authorities.
    private static let handshakeLimit = Duration.seconds(3)

    /// Never shut down: it lives as long as the process.
    static let http = Result {
        // The variable by which Python, and most programs with OpenSSL, are told of an own authority.
        let authorities = ProcessInfo.processInfo.environment["SSL_CERT_FILE"].flatMap { $0.isEmpty ? nil : $0 }
        return try HTTPClient(name: "apus-client", authorities: authorities)
    }

    static func isReady(_ node: String) async -> Bool {
        // Dropped: who does not answer is not ready.
        (try? await send(.get, "/readyz", to: node, limit: probeLimit).status) == 200
    }

    /// Why a node takes no requests, as it says itself; nil: it does, or says nothing.
    static func unreadiness(_ node: String) async -> String? {
        // Dropped: the failure that it would explain is told.
        guard let answer = try? await send(.get, "/readyz", to: node, limit: probeLimit), answer.status != 200 else {
            return nil
        }
        // Dropped: the failure that it would explain is told.
        return (try? answer.decoded(as: ProblemDocument.self))?.detail
    }

    /// A node gave no answer.
    struct NoAnswer: Error {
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
        type: String = "application/json", limit: Duration
    ) async throws -> Answer {
        do {
            return try await exchange(method, path, with: node, body: body, type: type, limit: limit)
        } catch let silence as NoAnswer {
            throw silence.failure
        }
    }

    /// The same. Throws `NoAnswer`, or that it was cancelled.
    static func exchange(
        _ method: HTTPRequest.Method, _ path: String, with node: String, body: [UInt8]? = nil,
        type: String = "application/json", limit: Duration
    ) async throws -> Answer {
        var headers: HTTPFields = [.accept: "application/json"]
        if body != nil { headers[.contentType] = type }
        try Credentials.current.sign(&headers, for: node)
        var question = Question(
            method, node + path, headers: headers, body: body, limit: limit, answerBytes: maximumBody)
        question.connectLimit = .seconds(2)
        let client = try http.get()
        do throws(ApusWebClient.NoAnswer) {
            let answer = try await client.ask(question)
            guard !answer.isCut else { throw .broken("the response is larger than \(ByteSize.text(maximumBody))") }
            return Answer(status: UInt(answer.status), body: answer.body, url: node)
        } catch {
            switch error {
            case .cancelled: throw CancellationError()
            case .timedOut(let isSent):
                throw NoAnswer("\(node) did not respond within \(limit.argumentText)", mayHaveArrived: isSent)
            case .unreachable, .unknownHost, .refused:
                throw NoAnswer("cannot connect to \(node)", mayHaveArrived: false)
            case .insecure(let reason):
                var silence = NoAnswer(
                    "TLS connection to \(node) failed: \(reason); to trust a private certificate authority, set SSL_CERT_FILE",
                    mayHaveArrived: false)
                silence.failure.isOfTLS = true
                throw silence
            case .broken(let reason): throw NoAnswer("the request to \(node) failed: \(reason)", mayHaveArrived: true)
            }
        }
    }

    /// A page of tasks, or the result of one, with room.
    private static let maximumBody = Limits.bodyBytes

    /// Sends a GET to every node at once; the first answer that satisfies `isGood` wins, else any answer. Throws if there is
    /// none in time.
    func first(
        _ path: String, within limit: Duration = ClusterClient.probeLimit,
        _ isGood: @escaping @Sendable (Answer) -> Bool
    ) async throws -> Answer {
        var distrust: CommandFailure?
        let answer = await withTaskGroup(of: Result<Answer, any Error>.self) { group in
            for node in nodes {
                let limit = node.hasPrefix("https:") ? limit + Self.handshakeLimit : limit
                group.addTask {
                    do {
                        return .success(try await Self.exchange(.get, path, with: node, limit: limit))
                    } catch {
                        return .failure(error)
                    }
                }
            }
            var second: Answer?
            for await outcome in group {
                if case .failure(let silence as NoAnswer) = outcome, silence.failure.isOfTLS {
                    distrust = silence.failure
                }
                guard case .success(let answer) = outcome else { continue }
                if isGood(answer) {
                    group.cancelAll()
                    return Answer?.some(answer)
                }
                second = second ?? answer
            }
            return second
        }
        if let answer { return answer }
        if let distrust { throw distrust }
        guard !nodes.isEmpty else {
            throw CommandFailure("no local node is running; start the cluster with `\(calledAs) up`", code: 2)
        }
        throw CommandFailure("no node is reachable; tried \(nodes.joined(separator: ", "))", code: 2)
    }

    /// A node that takes requests; one that is draining or fenced only if there is no better.
    func living() async throws -> String {
        try await first("/readyz") { $0.status == 200 }.url
    }

    /// Asks a living node, and understands its answer.
    func ask<Document: Decodable>(
        _ method: HTTPRequest.Method, _ path: String, body: [UInt8]? = nil, limit: Duration = .seconds(10),
        as type: Document.Type
    ) async throws -> (document: Document, answer: Answer) {
        let answer = try await Self.send(method, path, to: try await living(), body: body, limit: limit)
        return (try answer.exactDocument(as: type), answer)
    }

    /// Deletes a resource. The response to a successful request has no body.
    func delete(_ path: String, limit: Duration = .seconds(12)) async throws -> Answer {
        let answer = try await Self.send(.delete, path, to: try await living(), limit: limit)
        guard answer.status == 204 else { throw answer.problem }
        return answer
    }
}

extension ClusterClient.Answer {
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
