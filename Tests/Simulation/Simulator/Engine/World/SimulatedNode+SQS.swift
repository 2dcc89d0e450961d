import ApusSQS
import ApusWebServer
import HTTPTypes

extension SimulatedNode {
    /// Sends a request in the JSON protocol to the node's SQS endpoint. `completion` receives nil if the node is down
    /// or exits before it responds.
    ///
    /// - Parameter fields: The members of the request's JSON object, without the braces.
    func callSQS(_ action: String, _ fields: String, _ completion: @escaping @Sendable (APICluster.Response?) -> Void) {
        var head = RequestHead(.post, "/", headers: [.authorization: "unsigned"])
        if let target = HTTPField.Name("X-Amz-Target") { head.headers[target] = "AmazonSQS." + action }
        let request = Request(head, body: Array("{\(fields)}".utf8))
        callService { [sqs] _ in
            await sqs?.respond(to: request)
        } _: { response in
            completion((response ?? nil).map { APICluster.Response(status: $0.status.code, body: $0.body) })
        }
    }
}

extension APICluster.Response {
    /// The name of the SQS error, or nil if the request succeeded.
    package var sqsError: String? { self["__type"]?.split(separator: "#").last.map(String.init) }

    /// The messages of a `ReceiveMessage` response.
    package var messages: [ReceivedMessage] {
        (0..<10).compactMap { index in
            let field = { (name: String) in self["Messages.\(index).\(name)"] }
            guard let id = field("MessageId"), let body = field("Body"), let handle = field("ReceiptHandle") else {
                return nil
            }
            return ReceivedMessage(
                id: id, body: body, handle: handle, group: field("Attributes.MessageGroupId"),
                receiveCount: field("Attributes.ApproximateReceiveCount").flatMap { Int($0) } ?? 0,
                firstReceivedAt: field("Attributes.ApproximateFirstReceiveTimestamp").flatMap { Int64($0) } ?? 0,
                sequenceNumber: field("Attributes.SequenceNumber"))
        }
    }
}

/// A message as an SQS consumer sees it. The attributes are present only if the request had `AttributeNames`.
package struct ReceivedMessage: Sendable {
    package let id: String
    package let body: String
    package let handle: String
    package let group: String?
    package let receiveCount: Int
    /// Milliseconds since 1970, by the owner's clock.
    package let firstReceivedAt: Int64
    package let sequenceNumber: String?
}
