import ApusEventLoop
import ApusPrimitives
import ApusWebServer
import HTTPTypes

@testable import ApusClientCommands

/// Responds to every request with a fixed status and body. Without a status, and at `hangingPath`, it never responds.
final class FixedResponseServer: Sendable {
    private let loop: EventLoop
    private let server: HTTPServer
    let url: String

    init(status: HTTPResponse.Status? = nil, body: String = "", delay: Duration = .zero, hangingPath: String? = nil)
        async throws
    {
        loop = try EventLoop(name: "test-server")
        loop.start()
        server = HTTPServer(
            on: TCPNetwork(on: loop, keepAlive: nil), scheduler: loop, settings: ServerSettings(),
            runsInline: { _ in delay == .zero }, faultResponse: { _ in Response(status: .badRequest) },
            handler: { request in
                if delay > .zero { _ = await Task.sleepUntilElapsedOrCancelled(for: delay) }
                if let status, request.head.path != hangingPath {
                    return Response(status: status, body: Array(body.utf8))
                }
                await withCheckedContinuation { continuation in
                    request.client.onDisconnect { continuation.resume() }
                }
                return Response(status: .ok)
            })
        let address = try await server.start(at: Address(host: "127.0.0.1", port: 0), onFailure: { _ in })
        url = "http://\(address)"
    }

    func close() async {
        await server.shutdown()
        await loop.shutdown()
    }
}
