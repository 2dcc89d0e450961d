import ApusService
import ApusTaskLedger
import ApusViews
import ApusWebServer

/// One SQS request, with what is known about its caller.
struct SQSCall: Sendable {
    /// The account in queue URLs and ARNs. Any account is accepted in requests.
    static let account = "000000000000"

    let endpoint: SQSEndpoint
    let request: Request
    /// The caller's access key. Nil if none is required and the caller has none.
    var token: APITokenSettings?
    /// The region for which the client signed the request. It only appears in ARNs.
    var region = ""
    var actionName = ""
    var parameters = SQSValue.object([])
    var isAudited = false

    var service: any ClusterService { endpoint.service }

    /// The name of the queue that the request is about. Older clients post to the queue's URL instead of sending it.
    var queueName: String? {
        if case .text(let name)? = parameters["QueueName"] { return name }
        let url = if case .text(let url)? = parameters["QueueUrl"] { url } else { request.head.path }
        return url.utf8.split(separator: UInt8(ascii: "/")).last.map { String(Substring($0)) }
    }

    func requireScope(_ scopes: TokenScopes) throws(SQSError) {
        guard let token else { return }
        do { try endpoint.authority.authorize(token, anyOf: scopes) } catch { throw SQSError(error) }
    }

    func mayAccess(queueNamed name: String, storedAs queue: String) -> Bool {
        token.map { TokenAccess($0, in: nil).allowsAccess(toSQSQueue: name, storedAs: queue) } ?? true
    }

    func settings() throws(SQSError) -> ClusterSettings {
        guard let settings = service.settings.lastSeen else {
            throw .unavailable("\(service.nodeName) has not joined a cluster yet")
        }
        return settings
    }

    /// Returns the Apus name of the request's queue, which the caller may access but which need not exist.
    func permittedQueueName() throws(SQSError) -> (sqs: String, apus: String) {
        guard let name = queueName else { throw .missingParameter("QueueUrl") }
        let apusName = SQSQueue.apusName(for: name)
        guard mayAccess(queueNamed: name, storedAs: apusName) else {
            throw .accessDenied("access key \(token?.name ?? "") is not allowed to use queue \(quoted(apusName))")
        }
        return (name, apusName)
    }

    func queue() throws(SQSError) -> SQSQueue {
        let name = try permittedQueueName()
        if let queue = SQSQueue(try settings().queueSettings(named: name.apus)), queue.sqs.name == name.sqs {
            return queue
        }
        try requireLatestSettings()
        throw .queueDoesNotExist
    }

    /// Throws if this node may have missed the creation of a queue, because clients treat a missing queue as fatal.
    func requireLatestSettings() throws(SQSError) {
        guard service.security.hasLatestSettings else {
            throw .unavailable("\(service.nodeName) cannot reach a quorum; try another node")
        }
    }

    func messageCounts(of queue: SQSQueue) async throws(SQSError) -> MessageCounts {
        guard let counts = await service.monitoring.messageCounts(ofQueue: queue.settings.name) else {
            throw .unavailable(
                "the messages cannot be counted, because a node that stores some is unreachable; try again")
        }
        return counts
    }

    func url(of queue: SQSQueue) -> SQSValue {
        .text("\(endpoint.origin(of: request))/\(Self.account)/\(queue.sqs.name)")
    }

    func arn(ofQueueNamed name: String) -> String { "arn:aws:sqs:\(region):\(Self.account):\(name)" }
}
