import ApusEventLoop
import ApusPrimitives
import ApusWebServer

/// Starts an HTTP server that stands in for a node and responds with `handler`. Runs `body` with the server's URL.
func withFakeNode(
    handler: @escaping @Sendable (Request) async -> Response, _ body: (String) async throws -> Void
) async throws {
    let loop = try EventLoop(name: "test-node")
    loop.start()
    let server = HTTPServer(
        on: TCPNetwork(on: loop, keepAlive: nil), scheduler: loop, settings: ServerSettings(),
        runsInline: { _ in true }, faultResponse: { _ in Response(status: .badRequest) }, handler: handler)
    let address = try await server.start(at: Address(host: "127.0.0.1", port: 0), onFailure: { _ in })
    let result: Result<Void, any Error>
    do { result = .success(try await body("http://\(address)")) } catch { result = .failure(error) }
    await server.shutdown()
    await loop.shutdown()
    try result.get()
}
