import ApusAPIModel
import ApusEventLoop
import ApusPrimitives
import ApusWebServer
import HTTPTypes

/// An error that is returned to the client as an RFC 9457 problem document.
struct Problem: Error {
    /// All kinds of API errors, as listed in `/docs`.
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
        case leaseLost = "lease-lost"
        case crossOrigin = "foreign-page"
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
                .tooManySchedules, .tooManyTaskTypes, .tooManyApps, .notPossible, .tooManyTokens,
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
            case .crossOrigin, .readOnly, .forbidden: .forbidden
            case .tooManyRequests: .tooManyRequests
            case .misdirected: .misdirectedRequest
            case .upgradeRequired: .init(code: 426, reasonPhrase: "Upgrade Required")
            case .diskFull: .init(code: 507, reasonPhrase: "Insufficient Storage")
            }
        }

        var title: String {
            switch self {
            case .malformedJSON: "Malformed JSON"
            case .malformedRequest: "Malformed HTTP request"
            case .malformedHeader: "Malformed header"
            case .notFound: "Not found"
            case .methodNotAllowed: "Method not allowed"
            case .requestTimeout: "Request timeout"
            case .alreadyFinished: "Task already finished"
            case .resultExpired: "Result expired"
            case .contentTooLarge: "Request body too large"
            case .uriTooLong: "URI too long"
            case .unsupportedMediaType: "Unsupported media type"
            case .invalidInput: "Invalid input"
            case .unknownTaskType: "Unknown task type"
            case .keyConflict: "Idempotency key conflict"
            case .keyPending: "Request with this idempotency key in progress"
            case .headerTooLarge: "Request headers too large"
            case .internalError: "Internal server error"
            case .unavailable: "Temporarily unavailable"
            case .full: "Capacity limit reached"
            case .tooManyConnections: "Too many connections"
            case .unconfirmed: "Request not confirmed"
            case .diskFull: "Disk full"
            case .notNeeded: "Recovery not needed"
            case .wrongState: "Not allowed in the current state"
            case .tooManyQueues: "Too many queues with settings"
            case .tooManySubscriptions: "Too many subscriptions"
            case .tooManySchedules: "Too many schedules"
            case .tooManyTaskTypes: "Too many task types"
            case .tooManyApps: "Too many apps"
            case .leaseLost: "Lease lost"
            case .crossOrigin: "Cross-origin request rejected"
            case .readOnly: "Read-only address"
            case .misdirected: "Host not allowed"
            case .upgradeRequired: "WebSocket upgrade required"
            case .notPossible: "Not possible on this node"
            case .unauthorized: "Missing or invalid API token"
            case .forbidden: "Permission denied"
            case .tooManyRequests: "Too many requests"
            case .tooManyTokens: "Too many tokens"
            case .tokenExists: "Token name already in use"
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

    static func unknownTaskType(_ type: String, closestMatch: String?, at jsonPointer: String) -> Problem {
        Problem(
            .unknownTaskType,
            unknownTypesMessage([type], suggestedType: closestMatch),
            errors: [ProblemDocument.Item(pointer: jsonPointer, detail: "names an unknown task type")])
    }

    static let callbackUnsigned = Problem(
        .invalidInput,
        "callback_url requires a webhook secret, and this node has none; start every node with the "
            + "same --webhook-secrets FILE (APUS_WEBHOOK_SECRETS), or omit callback_url; nothing was accepted",
        errors: [
            ProblemDocument.Item(
                pointer: "/callback_url", detail: "requires a webhook secret on this node")
        ])

    static let endpointUnsigned = Problem(
        .invalidInput,
        "endpoint requires a webhook secret, and this node has none; start every node "
            + "with the same --webhook-secrets FILE (APUS_WEBHOOK_SECRETS); nothing was changed",
        errors: [
            ProblemDocument.Item(
                pointer: "/endpoint", detail: "requires a webhook secret on this node")
        ])

    /// Returns the problem for one invalid parameter, header or field.
    static func invalid(at jsonPointer: String, _ detail: String) -> Problem {
        Problem(
            .invalidInput, jsonPointer.isEmpty ? detail : "\(jsonPointer): \(detail)",
            errors: [ProblemDocument.Item(pointer: jsonPointer, detail: detail)])
    }

    static func invalid(_ errors: [ProblemDocument.Item]) -> Problem {
        invalid(errors, in: "task", effect: "nothing was accepted")
    }

    static func invalid(
        _ errors: [ProblemDocument.Item], in subject: String, effect: String = "nothing was changed"
    ) -> Problem {
        let count = errors.count == 1 ? "1 error" : "\(errors.count) errors"
        return Problem(.invalidInput, "\(count) in the \(subject); \(effect)", errors: errors)
    }

    static func malformedJSON(_ error: JSONError) -> Problem {
        Problem(.malformedJSON, "invalid JSON at byte \(error.offset): \(error.reason)", offset: error.offset)
    }

    static func unavailable(_ reason: String, retryAfterSeconds: Int = 1) -> Problem {
        Problem(.unavailable, reason, headers: [.retryAfter: String(retryAfterSeconds)])
    }

    static func contentTooLarge(maxBytes: Int) -> Problem {
        Problem(.contentTooLarge, "the request body must be at most \(maxBytes) bytes")
    }

    var response: Response {
        var fields = headers
        fields[.contentType] = Self.contentType
        return Response(status: status, headers: fields, body: JSONWriter.encodedBytes(of: document))
    }

    /// Creates the problem for a request that the HTTP server rejected before routing.
    init(_ fault: RequestFault, settings: ServerSettings) {
        let limits = settings.limits
        switch fault {
        case .malformed(let reason): self.init(.malformedRequest, reason)
        case .headerTooLarge:
            self.init(
                .headerTooLarge,
                "the request headers must be at most \(limits.headerBytes) bytes and \(limits.headerFields) fields")
        case .targetTooLong: self.init(.uriTooLong, "the URI must be at most \(limits.targetBytes) bytes")
        case .bodyTooLarge: self = .contentTooLarge(maxBytes: limits.bodyBytes)
        case .bodyBudgetExhausted:
            self = .unavailable("this node is receiving too many large request bodies; try again")
        case .responseBudgetExhausted:
            self = .unavailable("this node is buffering too many large responses for slow clients; try again")
        case .slowHead: self.init(.requestTimeout, "the request headers did not arrive within \(settings.headTimeout)")
        case .slowBody: self.init(.requestTimeout, "the request body arrived too slowly")
        case .tooManyConnections:
            self.init(
                .tooManyConnections,
                "this node has reached its limit of \(settings.connections) connections; try again or use another node"
                    + (settings.connections < ServerSettings().connections ? "; \(OpenFileLimit.advice)" : ""),
                headers: [.retryAfter: "1"])
        }
    }

    static let contentType = "application/problem+json"
}
