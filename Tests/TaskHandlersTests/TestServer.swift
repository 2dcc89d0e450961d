import ApusEventLoop
import ApusPrimitives
import ApusWebServer
import HTTPTypes
import Synchronization

/// A web server on loopback that answers as a test says, and remembers what it was asked.
final class TestServer: Sendable {
    struct Request: Sendable {
        var method: String
        var target: String
        var headers: HTTPFields
        var body: [UInt8]
    }

    struct Answer: Sendable {
        var status = 200
        var headers: HTTPFields = [:]
        var body: [UInt8] = []
        /// No answer at all.
        var isSilent = false

        init(_ status: Int = 200, _ headers: KeyValuePairs<String, String> = [:], _ text: String = "") {
            self.status = status
            for (name, value) in headers {
                if let name = HTTPField.Name(name) { self.headers.append(HTTPField(name: name, value: value)) }
            }
            body = Array(text.utf8)
        }

        static var silence: Answer {
            var answer = Answer()
            answer.isSilent = true
            return answer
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

    init(_ answer: @escaping @Sendable (Request) -> Answer) async throws {
        let received = Received()
        self.received = received
        loop = try EventLoop(name: "test-server")
        loop.start()
        server = HTTPServer(
            on: TCPNetwork(on: loop, keepAlive: nil), scheduler: loop, settings: ServerSettings(),
            runsInline: { _ in false }, faultResponse: { _ in Response(status: .badRequest) },
            handler: { polled in
                let request = Request(
                    method: polled.method.rawValue, target: polled.head.target, headers: polled.headers,
                    body: polled.body)
                received.add(request)
                let answer = answer(request)
                if answer.isSilent {
                    await withCheckedContinuation { continuation in polled.client.onDisconnect { continuation.resume() }
                    }
                    received.all.withLock { $0.left += 1 }
                }
                return Response(status: .init(code: answer.status), headers: answer.headers, body: answer.body)
            })
        port = Int(try await server.start(at: Address(host: "127.0.0.1", port: 0), onFailure: { _ in }).port)
    }

    func stop() async {
        await server.shutdown()
        await loop.shutdown()
    }

    var url: String { "http://127.0.0.1:\(port)" }
    var requests: [Request] { received.all.withLock { $0.requests } }
    /// Clients that did not wait for their answer.
    var left: Int { received.all.withLock { $0.left } }

    /// Waits for the first request.
    func firstRequest() async -> Request? {
        await withCheckedContinuation { continuation in
            let isThere = received.all.withLock { state in
                if state.requests.isEmpty { state.waiters.append(continuation) }
                return !state.requests.isEmpty
            }
            if isThere { continuation.resume() }
        }
        return requests.first
    }
}
