import ApusService
import ApusWebServer
import HTTPTypes

/// An error response. Where AWS has a message for an error, that message is used, because some clients compare it.
struct SQSError: Error, Equatable {
    /// The error's name in the JSON protocol.
    let name: String
    /// The error's name in the query protocol, which SDKs report for both protocols.
    let code: String
    let message: String
    let status: HTTPResponse.Status

    init(_ name: String, code: String? = nil, status: HTTPResponse.Status = .badRequest, _ message: String) {
        self.name = name
        self.code = code ?? name
        self.message = message
        self.status = status
    }

    /// Creates an error whose query protocol name has the service prefix.
    init(prefixed name: String, _ message: String) { self.init(name, code: "AWS.SimpleQueueService." + name, message) }

    var isSenderFault: Bool { status.code < 500 }
    var party: String { isSenderFault ? "Sender" : "Receiver" }

    static let queueDoesNotExist = SQSError(
        "QueueDoesNotExist", code: "AWS.SimpleQueueService.NonExistentQueue", "The specified queue does not exist.")
    static let invalidReceiptHandle = SQSError("ReceiptHandleIsInvalid", "The input receipt handle is invalid.")

    static func invalid(_ message: String) -> SQSError { SQSError("InvalidParameterValue", message) }

    static func invalidValue(_ value: String, of parameter: String, reason: String) -> SQSError {
        .invalid("Value \(quoted(value)) for parameter \(parameter) is invalid. Reason: \(reason)")
    }

    static func wrongType(of parameter: String, expected: String) -> SQSError {
        .invalid("The parameter \(parameter) must be \(expected).")
    }

    static func missingParameter(_ name: String) -> SQSError {
        SQSError("MissingParameter", "The request must contain the parameter \(name).")
    }

    static func unsupported(_ message: String) -> SQSError { SQSError(prefixed: "UnsupportedOperation", message) }

    static func accessDenied(_ message: String) -> SQSError { SQSError("AccessDenied", status: .forbidden, message) }

    /// An error after which SDKs retry the request.
    static func unavailable(_ message: String) -> SQSError {
        SQSError("ServiceUnavailable", status: .serviceUnavailable, message)
    }
}

extension SQSError {
    init(_ denial: AccessDenial) {
        switch denial.reason {
        case .invalidKey: self.init("InvalidClientTokenId", status: .forbidden, denial.message)
        case .forbidden: self = .accessDenied(denial.message)
        // The default retry mode of boto3 retries this error only with status 403.
        case .throttled: self.init("RequestThrottled", status: .forbidden, denial.message)
        case .unavailable: self = .unavailable(denial.message)
        }
    }

    init(_ fault: RequestFault, limits: ServerLimits) {
        switch fault {
        case .malformed(let reason): self.init("MalformedRequest", reason)
        case .headerTooLarge, .targetTooLong: self.init("MalformedRequest", "the request's URL or headers are too long")
        case .bodyTooLarge:
            self.init(
                "RequestEntityTooLarge", status: .contentTooLarge,
                "the request body must be at most \(limits.bodyBytes) bytes")
        case .slowHead, .slowBody:
            self.init("RequestTimeout", status: .requestTimeout, "the request did not arrive in time")
        case .bodyBudgetExhausted, .responseBudgetExhausted, .tooManyConnections:
            self = .unavailable("this node is overloaded; try again")
        }
    }

    init(_ rejection: SubmissionRejection) {
        switch rejection {
        case .full, .keysFull: self = .unavailable("the cluster has no capacity for more messages; try again later")
        case .queueFull(let queue, _, _):
            self = .unavailable("queue \(queue) has reached its max_length or max_bytes; try again later")
        case .diskFull: self = .unavailable("no node has disk space for more messages")
        case .unavailable(let reason): self = .unavailable(reason)
        case .unconfirmed, .keyPending:
            self = .unavailable("the message may have been accepted, but this is not confirmed; send it again")
        case .unknownTaskType: self = .queueDoesNotExist
        case .unknownNestedType, .unknownParents, .keyConflict, .late, .keyDeadlock, .callbackUnsigned:
            self.init("InternalError", status: .internalServerError, "the message was rejected unexpectedly")
        }
    }
}

/// Returns the start of a client's text, for an error message. AWS puts no quotation marks around it.
func quoted(_ text: String) -> String {
    text.utf8.count <= 100 ? text : String(decoding: text.utf8.prefix(100), as: UTF8.self) + "..."
}
