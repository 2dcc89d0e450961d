package import ApusPrimitives
package import ApusService
import ApusViews
package import ApusWebServer
import HTTPTypes
package import Logging
import Synchronization

/// Serves the Amazon SQS API on top of `ClusterService`.
///
/// A request is authenticated (`RequestSignature`), decoded from either protocol into an `SQSValue`, and handled by an
/// `Action`. The result is encoded in the request's protocol.
///
/// | SQS | Apus |
/// | --- | --- |
/// | queue | a queue with `SQSQueueSettings` (`SQSQueue`) |
/// | message | a task of type `sqs.QUEUE` (`MessageContent`) |
/// | receive, visibility timeout | a fixed lease and its deadline |
/// | receipt handle | the lease, authenticated for its queue |
/// | delete | completing the task |
/// | message group | the fairness key, and in a FIFO queue also the ordering key |
/// | deduplication ID | the idempotency key |
package final class SQSEndpoint: Sendable {
    let service: any ClusterService
    let authority: any AccessKeyAuthority
    /// Where long polls run. Nil means the global thread pool.
    let executor: (any TaskExecutor)?
    let logger: Logger
    let clock: @Sendable () -> Timestamp
    let randomNumber: @Sendable () -> UInt64
    private let isSecure: Bool
    private let publicURLs: [String]
    private let requestIDPrefix: UInt64
    private let requests = Atomic<UInt64>(0)

    package init(
        service: any ClusterService, authority: any AccessKeyAuthority, executor: (any TaskExecutor)? = nil,
        isSecure: Bool = false, publicURLs: [String] = [], logger: Logger, clock: @escaping @Sendable () -> Timestamp,
        randomNumber: @escaping @Sendable () -> UInt64
    ) {
        self.service = service
        self.authority = authority
        self.executor = executor
        self.isSecure = isSecure
        self.publicURLs = publicURLs
        self.logger = logger
        self.clock = clock
        self.randomNumber = randomNumber
        requestIDPrefix = randomNumber()
    }

    var requestCount: UInt64 { requests.load(ordering: .relaxed) }

    package func respond(to request: Request) async -> Response {
        guard request.method == .post else { return await respondToProbe(request) }
        let requestID = TaskID(high: requestIDPrefix, low: requests.add(1, ordering: .relaxed).newValue).description
        let isJSON = request.headers[.amzTarget] != nil
        var call = SQSCall(endpoint: self, request: request)
        var response: Response
        do throws(SQSError) {
            let result = try await perform(&call)
            response =
                isJSON
                ? JSONProtocol.response(for: result)
                : XMLWriter.response(for: result, action: call.actionName, requestID: requestID)
        } catch {
            response = isJSON ? JSONProtocol.response(for: error) : XMLWriter.response(for: error, requestID: requestID)
        }
        if response.status == .forbidden ? authority.mayLogRejection() : call.isAudited {
            writeAuditLog(of: call, status: response.status.code)
        }
        response.headers[.amzRequestID] = requestID
        return response
    }

    private func perform(_ call: inout SQSCall) async throws(SQSError) -> SQSValue? {
        let request = call.request
        // Any web page can make a browser post a form to this address. Browsers add `Origin` to every POST request.
        guard request.headers[.origin] == nil else { throw .accessDenied("requests from web pages are not allowed") }
        let signature = try RequestSignature(of: request)
        // Wait longer than the HTTP API does, because some clients exit if a receive fails.
        await service.health.waitForStartup(untilUptime: .seconds(10))
        call.region = signature.region
        call.token = try authenticate(request, signedWith: signature)
        (call.actionName, call.parameters) =
            if let target = request.headers[.amzTarget] { try JSONProtocol.decode(request.body, target: target) } else {
                try QueryProtocol.decode(request.body)
            }
        let action = try Action(named: call.actionName)
        call.isAudited = action.isAudited
        try call.requireScope(action.scopes)
        do {
            return try await action.perform(call)
        } catch {
            // The queue may have been created by a change that this node has missed.
            guard error == .queueDoesNotExist, await service.settings.currentSettings() == nil else { throw error }
            throw .unavailable("\(service.nodeName) cannot reach a quorum")
        }
    }

    private func authenticate(_ request: Request, signedWith signature: RequestSignature) throws(SQSError)
        -> APITokenSettings?
    {
        let token: APITokenSettings?
        do { token = try authority.token(forAccessKeyID: signature.accessKeyID, from: request.client.host) } catch {
            throw SQSError(error)
        }
        guard let token else { return nil }
        guard let salt = token.accessKeySalt else {
            throw SQSError(AccessDenial(.invalidKey, "this is not an access key"))
        }
        try signature.verify(request, secret: AccessKey.secret(forID: signature.accessKeyID, salt: salt), at: clock())
        return token
    }

    /// Responds to a request that is not a POST. Only `/readyz` is served, for the health checks of load balancers.
    private func respondToProbe(_ request: Request) async -> Response {
        var (status, text) = (
            HTTPResponse.Status.methodNotAllowed,
            "this is the Amazon SQS endpoint of Apus, which accepts only POST requests"
        )
        if request.head.path == "/readyz" {
            (status, text) = await service.health.notReadyReason().map { (.serviceUnavailable, $0) } ?? (.ok, "ready")
            service.health.recordReadinessProbe(isReady: status == .ok)
        }
        return Response(
            status: status, headers: [.contentType: "text/plain; charset=utf-8", .allow: "POST"],
            body: Array((text + "\n").utf8))
    }

    /// Returns the scheme and host under which the client reached this endpoint, for queue URLs.
    func origin(of request: Request) -> String {
        let host = request.head.host ?? "localhost"
        let usesTLS = isSecure || request.headers[.forwardedProto] == "https" || publicURLs.contains("https://" + host)
        return (usesTLS ? "https://" : "http://") + host
    }

    private func writeAuditLog(of call: SQSCall, status: Int) {
        var metadata: Logger.Metadata = [
            "who": "\(call.token?.name ?? "-")", "from": "\(call.request.client.host ?? "-")",
            "what": "\("sqs:" + call.actionName.prefix(Limits.sqsNameBytes))", "outcome": "\(status)",
        ]
        if let name = call.queueName { metadata["which"] = "\(String(name.prefix(Limits.sqsNameBytes)))" }
        logger.notice("audit", metadata: metadata)
    }
}

extension HTTPField.Name {
    static let amzTarget = named("X-Amz-Target")
    static let amzDate = named("X-Amz-Date")
    static let amzQueryError = named("x-amzn-query-error")
    fileprivate static let amzRequestID = named("x-amzn-RequestId")
    fileprivate static let forwardedProto = named("X-Forwarded-Proto")

    private static func named(_ name: String) -> Self {
        guard let field = Self(name) else { preconditionFailure("\(name) is a valid header name") }
        return field
    }
}
