import ApusDigests
import ApusEventLoop
import ApusPrimitives
import ApusWebServer
import Foundation
import HTTPTypes
import Synchronization

/// An HTTP server that receives task callbacks and verifies them according to the Standard Webhooks specification.
final class WebhookReceiver: Sendable {
    struct Message: Hashable, Sendable, Decodable {
        struct Content: Hashable, Sendable, Decodable {
            var id: TaskID
            var status: String
            var run: UInt32
        }

        var type: String
        var data: Content
    }

    /// A received request with a valid signature.
    struct Delivery: Hashable, Sendable {
        var id: String
        var message: Message
    }

    private struct State {
        var deliveries: [Delivery] = []
        /// Descriptions of the requests that failed verification.
        var violations: [String] = []
    }

    private let loop: EventLoop
    private let server: HTTPServer
    private let recorder: Recorder

    private final class Recorder: Sendable {
        let key: [UInt8]
        let state = Mutex(State())

        init(key: [UInt8]) { self.key = key }

        func recordDelivery(_ headers: HTTPFields, _ body: [UInt8]) {
            let result = Result { try verify(headers, body) }
            state.withLock { recorded in
                switch result {
                case .success(let delivery): recorded.deliveries.append(delivery)
                case .failure(let error): recorded.violations.append("\(error)")
                }
            }
        }

        private func verify(_ headers: HTTPFields, _ body: [UInt8]) throws -> Delivery {
            func value(_ name: String) -> String? { HTTPField.Name(name).flatMap { headers[$0] } }
            guard let id = value("webhook-id"), let timestamp = value("webhook-timestamp"),
                let seconds = Int64(timestamp), let signatures = value("webhook-signature")
            else { throw HarnessError("a header is missing: \(headers)") }
            guard abs(seconds - wallClockMilliseconds / 1000) < 300 else {
                throw HarnessError("the timestamp \(seconds) is out of range")
            }
            let isGenuine = signatures.split(separator: " ").contains { signature in
                guard signature.hasPrefix("v1,"), let code = Data(base64Encoded: String(signature.dropFirst(3))) else {
                    return false
                }
                return Array(code)
                    == SHA256.authenticationCode(of: Array("\(id).\(timestamp).".utf8) + body, key: key)
            }
            guard isGenuine else { throw HarnessError("\(signatures) is not a valid signature of \(id)") }
            return Delivery(id: id, message: try JSONDecoder().decode(Message.self, from: Data(body)))
        }
    }

    /// - Parameter secret: The signing secret, in the form `whsec_...`.
    init(port: UInt16, secret: String) async throws {
        guard let key = Data(base64Encoded: String(secret.dropFirst(6))) else { throw HarnessError("invalid secret") }
        let recorded = Recorder(key: Array(key))
        self.recorder = recorded
        loop = try EventLoop(name: "test-receiver")
        loop.start()
        server = HTTPServer(
            on: TCPNetwork(on: loop, keepAlive: nil), scheduler: loop, settings: ServerSettings(),
            runsInline: { _ in true }, faultResponse: { _ in Response(status: .badRequest) },
            handler: { request in
                recorded.recordDelivery(request.headers, request.body)
                return Response(status: .noContent)
            })
        _ = try await server.start(at: Address(host: "127.0.0.1", port: port), onFailure: { _ in })
    }

    func stop() async {
        await server.shutdown()
        await loop.shutdown()
    }

    var deliveries: [Delivery] { recorder.state.withLock { $0.deliveries } }
    var violations: [String] { recorder.state.withLock { $0.violations } }
}
