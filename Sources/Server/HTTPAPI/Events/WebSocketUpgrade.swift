import ApusDigests
import ApusWebServer
import Foundation
import HTTPTypes

/// The WebSocket opening handshake (RFC 6455). The event stream supports WebSockets because browsers allow only six
/// Server-Sent Events streams per host.
enum WebSocketUpgrade {
    /// Returns the validated `Sec-WebSocket-Key`, or nil if the request is not a WebSocket upgrade.
    static func handshakeKey(of request: RequestHead) throws(Problem) -> String? {
        let headers = request.headers
        // Only `GET` can upgrade. A `HEAD` request gets the response headers of a Server-Sent Events stream.
        guard request.method == .get else { return nil }
        guard headers[.upgrade]?.lowercased() == "websocket" else {
            guard headers[.secWebSocketKey] != nil || headers[.secWebSocketVersion] != nil else { return nil }
            // The request comes from a WebSocket client but has no `Upgrade` header. Fail now, because the client
            // cannot use a Server-Sent Events response, which would never end.
            throw Problem(
                .upgradeRequired,
                "the WebSocket request has no Upgrade: websocket header; configure the proxy "
                    + "to forward the Upgrade and Connection headers, or use Server-Sent Events",
                headers: [.upgrade: "websocket"])
        }
        guard headers[.secWebSocketVersion] == "13" else {
            throw Problem(
                .invalidInput, "Sec-WebSocket-Version: must be 13", headers: [.secWebSocketVersion: "13"])
        }
        guard let key = headers[.secWebSocketKey], Data(base64Encoded: key)?.count == 16 else {
            throw Problem.invalid(at: "Sec-WebSocket-Key", "must be 16 bytes encoded in Base64")
        }
        return key
    }

    static func handshakeResponse(forClientKey key: String, _ startStream: @escaping @Sendable (ResponseStream) -> Void)
        -> Response
    {
        let digest = SHA1.digest(of: Array((key + "258EAFA5-E914-47DA-95CA-C5AB0DC85B11").utf8))
        return Response(
            status: .switchingProtocols,
            headers: [
                .upgrade: "websocket", .connection: "Upgrade",
                .secWebSocketAccept: Data(digest).base64EncodedString(),
            ], stream: startStream)
    }
}
