import ApusEventLoop
import ApusPrimitives
import ApusService
import ApusWebServer
import Foundation
import HTTPTypes
import Synchronization

/// An OTLP/HTTP server that collects spans and records protocol violations.
///
/// It checks for four common mistakes of generic Protocol Buffers JSON encoders: Base64 IDs, enum values as names,
/// 64-bit integers as numbers, and field names with underscores.
final class TraceReceiver: Sendable {
    struct Span: Hashable, Sendable {
        var trace: String
        var id: String
        var parent: String?
        var name: String
        var attributes: [String: String]
        var hasFailed: Bool

        var node: String? { attributes["apus.node"] }
    }

    private final class Recorder: Sendable {
        let state = Mutex<(spans: [Span], faults: [String])>(([], []))

        func recordRequest(_ request: Request) {
            let result = Result { try parseSpans(request) }
            state.withLock { recorder in
                switch result {
                case .success(let spans): recorder.spans += spans
                case .failure(let error): recorder.faults.append("\(error)")
                }
            }
        }

        private func parseSpans(_ request: Request) throws -> [Span] {
            guard request.head.target == "/v1/traces", request.headers[.contentType] == "application/json" else {
                throw HarnessError("\(request.head.target) of \(request.headers)")
            }
            let body = try JSONDecoder().decode(JSONValue.self, from: Data(request.body))
            if let name = allKeys(body).first(where: { $0.contains("_") || $0.first?.isLowercase != true }) {
                throw HarnessError("\(name) is not in lowerCamelCase")
            }
            return try elements(body["resourceSpans"]).flatMap { try elements($0["scopeSpans"]) }
                .flatMap { try elements($0["spans"]) }.map(parseSpan)
        }

        private func allKeys(_ value: JSONValue) -> [String] {
            switch value {
            case .object(let members): members.flatMap { [$0.key] + allKeys($0.value) }
            case .array(let elements): elements.flatMap(allKeys)
            default: []
            }
        }

        private func elements(_ value: JSONValue?) throws -> [JSONValue] {
            guard case .array(let elements) = value, !elements.isEmpty else {
                throw HarnessError("not an array: \(value ?? .null)")
            }
            return elements
        }

        private func parseSpan(_ value: JSONValue) throws -> Span {
            func id(_ name: String, _ count: Int) throws -> String {
                guard case .string(let text) = value[name], text.count == count,
                    text.allSatisfy({ $0.isHexDigit && !$0.isUppercase }), text.contains(where: { $0 != "0" })
                else { throw HarnessError("\(name) is not an ID: \(value)") }
                return text
            }
            guard case .integer(let kind) = value["kind"], (1...5).contains(kind) else {
                throw HarnessError("invalid span kind: \(value)")
            }
            for name in ["startTimeUnixNano", "endTimeUnixNano"] {
                guard case .string(let text) = value[name], let time = Int64(text), time > 1_700_000_000_000_000_000
                else {
                    throw HarnessError("\(name) is not a string of nanoseconds: \(value)")
                }
            }
            var attributes: [String: String] = [:]
            for attribute in try elements(value["attributes"]) {
                guard case .string(let key) = attribute["key"], let attributeValue = attribute["value"] else {
                    throw HarnessError("invalid attribute: \(attribute)")
                }
                if case .string(let text) = attributeValue["stringValue"] { attributes[key] = text }
                if let number = attributeValue["intValue"] {
                    guard case .string(let text) = number, Int64(text) != nil else {
                        throw HarnessError("\(key) is a number, expected a string")
                    }
                    attributes[key] = text
                }
            }
            guard case .string(let name) = value["name"] else { throw HarnessError("missing name: \(value)") }
            if let code = value["status"]?["code"], code != 2 { throw HarnessError("unexpected status \(code)") }
            return Span(
                trace: try id("traceId", 32), id: try id("spanId", 16),
                parent: value["parentSpanId"] == nil ? nil : try id("parentSpanId", 16), name: name,
                attributes: attributes, hasFailed: value["status"] != nil)
        }
    }

    private let loop: EventLoop
    private let server: HTTPServer
    private let recorder = Recorder()
    let url: String

    init() async throws {
        loop = try EventLoop(name: "test-traces")
        loop.start()
        server = HTTPServer(
            on: TCPNetwork(on: loop, keepAlive: nil), scheduler: loop, settings: ServerSettings(),
            runsInline: { _ in true }, faultResponse: { _ in Response(status: .badRequest) },
            handler: { [recorder] request in
                recorder.recordRequest(request)
                return Response(status: .ok, headers: [.contentType: "application/json"], body: Array("{}".utf8))
            })
        let address = try await server.start(at: Address(host: "127.0.0.1", port: 0), onFailure: { _ in })
        url = "http://127.0.0.1:\(address.port)"
    }

    func stop() async {
        await server.shutdown()
        await loop.shutdown()
    }

    func spans(of trace: String) -> [Span] { recorder.state.withLock { $0.spans.filter { $0.trace == trace } } }
    var faults: [String] { recorder.state.withLock { $0.faults } }
}
