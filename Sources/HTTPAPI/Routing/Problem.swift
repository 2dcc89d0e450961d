import ApusAPIModel
import ApusEventLoop
import ApusPrimitives
import ApusWebServer
import HTTPTypes

/// An error that a client gets to see (RFC 9457).
struct Problem: Error {
    /// What can go wrong: the whole catalogue, shown by `/docs`.
    enum Kind: String, CaseIterable {
        case malformedJSON = "malformed-json"
        case malformedRequest = "malformed-request"
        case malformedHeader = "malformed-header"
        case notFound = "not-found"
        case methodNotAllowed = "method-not-allowed"
        case requestTimeout = "request-timeout"
        case alreadyFinished = "already-finished"
        case resultExpired = "result-expired"
        case contentTooLarge = "content-too-large"
        case uriTooLong = "uri-too-long"
        case unsupportedMediaType = "unsupported-media-type"
        case invalidInput = "invalid-input"
        case unknownTaskType = "unknown-task-type"
        case keyConflict = "key-conflict"
        case keyPending = "key-pending"
        case headerTooLarge = "header-too-large"
        case internalError = "internal-error"
        case unavailable = "unavailable"
        case full = "full"
        case tooManyConnections = "too-many-connections"
        case unconfirmed = "unconfirmed"
        case diskFull = "disk-full"
        case notNeeded = "not-needed"
        case wrongState = "wrong-state"
        case tooManyQueues = "too-many-queues"
        case tooManySubscriptions = "too-many-subscriptions"
        case tooManySchedules = "too-many-schedules"
        case tooManyTaskTypes = "too-many-task-types"
        case tooManyApps = "too-many-apps"
        case olderMember = "older-member"
        case leaseLost = "lease-lost"
        case foreignPage = "foreign-page"
        case readOnly = "read-only"
        case misdirected
        case upgradeRequired = "upgrade-required"
        case notPossible = "not-possible"
        case unauthorized
        case forbidden
        case tooManyRequests = "too-many-requests"
        case tooManyTokens = "too-many-tokens"
        case tokenExists = "token-exists"

        var status: HTTPResponse.Status {
            switch self {
            case .malformedJSON, .malformedRequest, .malformedHeader: .badRequest
            case .notFound: .notFound
            case .methodNotAllowed: .methodNotAllowed
            case .requestTimeout: .requestTimeout
            case .alreadyFinished, .notNeeded, .wrongState, .keyPending, .tooManyQueues, .tooManySubscriptions,
                .tooManySchedules, .tooManyTaskTypes, .tooManyApps, .olderMember, .notPossible, .tooManyTokens,
                .tokenExists:
                .conflict
            case .resultExpired, .leaseLost: .gone
            case .contentTooLarge: .contentTooLarge
            case .uriTooLong: .uriTooLong
            case .unsupportedMediaType: .unsupportedMediaType
            case .invalidInput, .unknownTaskType, .keyConflict: .unprocessableContent
            case .headerTooLarge: .requestHeaderFieldsTooLarge
            case .internalError: .internalServerError
            case .unavailable, .full, .tooManyConnections: .serviceUnavailable
            case .unconfirmed: .gatewayTimeout
            case .unauthorized: .unauthorized
            case .foreignPage, .readOnly, .forbidden: .forbidden
            case .tooManyRequests: .tooManyRequests
            case .misdirected: .misdirectedRequest
            case .upgradeRequired: .init(code: 426, reasonPhrase: "Upgrade Required")
            case .diskFull: .init(code: 507, reasonPhrase: "Insufficient Storage")
            }
        }

        var title: String {
            switch self {
            case .malformedJSON: "The body is not JSON"
            case .malformedRequest: "The request is not HTTP/1.1"
            case .malformedHeader: "A header cannot be read"
            case .notFound: "Not found"
            case .methodNotAllowed: "Method not allowed"
            case .requestTimeout: "The request took too long to arrive"
            case .alreadyFinished: "The task has ended"
            case .resultExpired: "The result's time is up"
            case .contentTooLarge: "The body is too large"
            case .uriTooLong: "The URI is too long"
            case .unsupportedMediaType: "Unsupported media type"
            case .invalidInput: "Invalid input"
            case .unknownTaskType: "No handler for this task type"
            case .keyConflict: "The idempotency key belongs to another request"
            case .keyPending: "A request with this idempotency key is under way"
            case .headerTooLarge: "The header is too large"
            case .internalError: "An error of the server"
            case .unavailable: "Unavailable at the moment"
            case .full: "The cluster is full"
            case .tooManyConnections: "Too many connections"
            case .unconfirmed: "Not known whether it was accepted"
            case .diskFull: "No room on any disk"
            case .notNeeded: "The cluster decides by itself"
            case .wrongState: "The task is not in a state for this"
            case .tooManyQueues: "Too many queues have settings"
            case .tooManySubscriptions: "Too many subscriptions"
            case .tooManySchedules: "Too many schedules"
            case .tooManyTaskTypes: "Too many types of tasks"
            case .tooManyApps: "Too many apps"
            case .olderMember: "A node has to be upgraded first"
            case .leaseLost: "The worker does not have the task any more"
            case .foreignPage: "A web page of others"
            case .readOnly: "For reading only"
            case .misdirected: "A request for somebody else"
            case .upgradeRequired: "A WebSocket without its Upgrade"
            case .notPossible: "Not possible at this node"
            case .unauthorized: "No token that holds"
            case .forbidden: "The token does not allow this"
            case .tooManyRequests: "Too many requests"
            case .tooManyTokens: "Too many tokens"
            case .tokenExists: "A token has this name"
            }
        }
    }

    let document: ProblemDocument
    private let status: HTTPResponse.Status
    var headers: HTTPFields

    init(
        _ kind: Kind, _ detail: String, errors: [ProblemDocument.Item] = [], id: TaskID? = nil, offset: Int? = nil,
        headers: HTTPFields = [:], title: String? = nil
    ) {
        status = kind.status
        document = ProblemDocument(
            type: "/docs#\(kind.rawValue)", title: title ?? kind.title, status: kind.status.code, detail: detail,
            errors: errors,
            id: id, offset: offset)
        self.headers = headers
    }

    static func unknownTaskType(_ type: String, nearest: String?, at pointer: String) -> Problem {
        Problem(
            .unknownTaskType,
            unknownTypes([type], nearest: nearest),
            errors: [ProblemDocument.Item(pointer: pointer, detail: "unknown")])
    }

    static let callbackUnsigned = Problem(
        .invalidInput,
        "callback_url: this node has no secret to sign callbacks with, and none is sent unsigned; nothing was accepted. Start "
            + "every node with the same --callback-secrets FILE (APUS_CALLBACK_SECRETS), or leave callback_url out",
        errors: [
            ProblemDocument.Item(
                pointer: "/callback_url", detail: "not possible at this node: it has no secret to sign with")
        ])

    static let endpointUnsigned = Problem(
        .invalidInput,
        "endpoint: this node has no secret to sign posts with, and none is sent unsigned; nothing was changed. Start every node "
            + "with the same --callback-secrets FILE (APUS_CALLBACK_SECRETS)",
        errors: [
            ProblemDocument.Item(
                pointer: "/endpoint", detail: "not possible at this node: it has no secret to sign with")
        ])

    /// One parameter or header that is wrong.
    static func invalid(_ pointer: String, _ detail: String) -> Problem {
        Problem(
            .invalidInput, "\(pointer): \(detail)", errors: [ProblemDocument.Item(pointer: pointer, detail: detail)])
    }

    static func invalid(_ errors: [ProblemDocument.Item]) -> Problem {
        invalid(errors, in: "task", effect: "nothing was accepted")
    }

    static func invalid(
        _ errors: [ProblemDocument.Item], in what: String, effect: String = "nothing was changed"
    ) -> Problem {
        let count = errors.count == 1 ? "1 error" : "\(errors.count) errors"
        return Problem(.invalidInput, "\(count) in the \(what); \(effect)", errors: errors)
    }

    static func malformed(_ error: JSONError) -> Problem {
        Problem(.malformedJSON, "at byte \(error.offset): \(error.reason)", offset: error.offset)
    }

    static func unavailable(_ reason: String, retryAfter: Int = 1) -> Problem {
        Problem(.unavailable, reason, headers: [.retryAfter: String(retryAfter)])
    }

    static func contentTooLarge(limit: Int) -> Problem {
        Problem(.contentTooLarge, "a body may have \(limit) bytes")
    }

    var response: Response {
        var fields = headers
        fields[.contentType] = Self.contentType
        return Response(status: status, headers: fields, body: JSONWriter.bytes(of: document))
    }

    /// What no route gets to see.
    init(_ fault: RequestFault, settings: ServerSettings) {
        let limits = settings.limits
        switch fault {
        case .malformed(let reason): self.init(.malformedRequest, reason)
        case .headerTooLarge:
            self.init(
                .headerTooLarge, "a header may have \(limits.headerBytes) bytes in \(limits.headerFields) fields")
        case .targetTooLong: self.init(.uriTooLong, "a URI may have \(limits.targetBytes) bytes")
        case .bodyTooLarge: self = .contentTooLarge(limit: limits.bodyBytes)
        case .noRoomForBody: self = .unavailable("too many large bodies are being received; try again")
        case .noRoomForAnswer: self = .unavailable("too many large answers are not read by their clients; try again")
        case .slowHead: self.init(.requestTimeout, "the header did not arrive in \(settings.headTimeout)")
        case .slowBody: self.init(.requestTimeout, "the body arrived too slowly")
        case .tooManyConnections:
            self.init(
                .tooManyConnections,
                "this node has as many connections as it may, \(settings.connections); try again, or another node"
                    + (settings.connections < ServerSettings().connections ? "; \(OpenFiles.advice)" : ""),
                headers: [.retryAfter: "1"])
        }
    }

    static let contentType = "application/problem+json"
}
