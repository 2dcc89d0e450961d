import ApusEventLoop
import ApusPrimitives
import ApusWebServer
import HTTPTypes
import Synchronization

/// An HTTP server on loopback that records requests and sends the responses that a test specifies.
final class TestServer: Sendable {
    struct Request: Sendable {
        var method: String
        var target: String
        var headers: HTTPFields
        var body: [UInt8]
    }

    struct StubResponse: Sendable {
        var status = 200
        var headers: HTTPFields = [:]
        var body: [UInt8] = []
        /// Whether the server withholds the response until the client disconnects.
        var neverResponds = false
        /// A stream that must finish before the server responds.
        var gate: AsyncStream<Never>?

        init(_ status: Int = 200, _ headers: KeyValuePairs<String, String> = [:], _ text: String = "") {
            self.status = status
            for (name, value) in headers {
                if let name = HTTPField.Name(name) { self.headers.append(HTTPField(name: name, value: value)) }
            }
            body = Array(text.utf8)
        }

        static var noResponse: StubResponse {
            var stub = StubResponse()
            stub.neverResponds = true
            return stub
        }
    }

    private let loop: EventLoop
    private let server: HTTPServer
    private let received: Received
    let port: Int

    private final class Received: Sendable {
        let all = Mutex<(requests: [Request], waiters: [CheckedContinuation<Void, Never>], left: Int)>(([], [], 0))

        func add(_ request: Request) {
            let waiters = all.withLock { state in
                state.requests.append(request)
                defer { state.waiters = [] }
                return state.waiters
            }
            for waiter in waiters { waiter.resume() }
        }
    }

    init(_ stub: @escaping @Sendable (Request) -> StubResponse) async throws {
        let received = Received()
        self.received = received
        loop = try EventLoop(name: "test-server")
        loop.start()
        var settings = ServerSettings()
        // The client keeps its idle connection open, so `stop` always waits this long.
        settings.linger = .milliseconds(100)
        server = HTTPServer(
            on: TCPNetwork(on: loop, keepAlive: nil), scheduler: loop, settings: settings,
            runsInline: { _ in false }, faultResponse: { _ in Response(status: .badRequest) },
            handler: { inbound in
                let request = Request(
                    method: inbound.method.rawValue, target: inbound.head.target, headers: inbound.headers,
                    body: inbound.body)
                received.add(request)
                let stub = stub(request)
                if let gate = stub.gate { for await _ in gate {} }
                if stub.neverResponds {
                    await withCheckedContinuation { continuation in
                        inbound.client.onDisconnect { continuation.resume() }
                    }
                    received.all.withLock { $0.left += 1 }
                }
                return Response(status: .init(code: stub.status), headers: stub.headers, body: stub.body)
            })
        port = Int(try await server.start(at: Address(host: "127.0.0.1", port: 0), onFailure: { _ in }).port)
    }

    func stop() async {
        await server.shutdown()
        await loop.shutdown()
    }

    var url: String { "http://127.0.0.1:\(port)" }
    var requests: [Request] { received.all.withLock { $0.requests } }
    /// The number of clients that disconnected before they received a response.
    var disconnectedClientCount: Int { received.all.withLock { $0.left } }

    /// Waits for the first request.
    func firstRequest() async -> Request? {
        await withCheckedContinuation { continuation in
            let hasRequest = received.all.withLock { state in
                if state.requests.isEmpty { state.waiters.append(continuation) }
                return !state.requests.isEmpty
            }
            if hasRequest { continuation.resume() }
        }
        return requests.first
    }
}
