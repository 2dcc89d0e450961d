import ApusAPIModel
import ApusPrimitives

/// The JSON encoding of an OTLP `ExportTraceServiceRequest`.
///
/// OTLP deviates from the standard JSON mapping of Protocol Buffers: IDs are hexadecimal, and enumerations are numbers.
/// 64-bit integers, including times, are strings. Field names use lowerCamelCase.
struct SpanDocument: JSONWritable {
    var service: String
    var node: String
    /// Further resource attributes. They may override `service.instance.id`.
    var resource: [String: String]  // Bound: `TraceSettings.resource`.
    var spans: [Span]

    private var attributes: [Span.Attribute] {
        let others = resource.merging(["service.instance.id": node]) { configured, _ in configured }
        return [Span.Attribute("service.name", service)]
            + others.sorted { $0.key < $1.key }.map { Span.Attribute($0.key, $0.value) }
    }

    private enum Keys: String, CodingKey {
        case resourceSpans, resource, scopeSpans, scope, name, spans, attributes
    }

    func write(to json: inout JSONWriter) {
        json.writeObject(Keys.self) { object in
            object.put(.resourceSpans) { json in
                json.writeArray([Group(document: self)])
            }
        }
    }

    /// The single `ResourceSpans` element. All spans come from one node and one instrumentation scope.
    private struct Group: JSONWritable {
        var document: SpanDocument

        func write(to json: inout JSONWriter) {
            json.writeObject(Keys.self) { object in
                object.put(.resource) { json in
                    json.writeObject(Keys.self) { $0.put(.attributes, document.attributes) }
                }
                object.put(.scopeSpans) { json in json.writeArray([Scope(spans: document.spans)]) }
            }
        }
    }

    private struct Scope: JSONWritable {
        var spans: [Span]

        func write(to json: inout JSONWriter) {
            json.writeObject(Keys.self) { object in
                object.put(.scope) { json in json.writeObject(Keys.self) { $0.put(.name, "apus") } }
                object.put(.spans, spans)
            }
        }
    }
}

extension Span: JSONWritable {
    private enum Keys: String, CodingKey {
        case traceId, spanId, parentSpanId, name, kind, startTimeUnixNano, endTimeUnixNano, attributes, status, code,
            message
    }

    /// The OTLP value `STATUS_CODE_ERROR`.
    private static let error = 2

    func write(to json: inout JSONWriter) {
        json.writeObject(Keys.self) { object in
            object.put(.traceId, hexadecimal(trace.high) + hexadecimal(trace.low))
            object.put(.spanId, hexadecimal(id))
            if let parent { object.put(.parentSpanId, hexadecimal(parent)) }
            object.put(.name, name)
            object.put(.kind, kind.rawValue)
            object.put(.startTimeUnixNano, Self.unixNanosecondsText(start))
            object.put(.endTimeUnixNano, Self.unixNanosecondsText(end))
            object.put(.attributes, attributes)
            guard let errorMessage else { return }
            object.put(.status) { json in
                json.writeObject(Keys.self) {
                    $0.put(.code, Self.error)
                    $0.put(.message, errorMessage)
                }
            }
        }
    }

    private static func unixNanosecondsText(_ time: Timestamp) -> String { "\(max(0, time.milliseconds))000000" }
}

extension Span.Attribute: JSONWritable {
    private enum Keys: String, CodingKey { case key, value, stringValue, intValue }

    func write(to json: inout JSONWriter) {
        json.writeObject(Keys.self) { object in
            object.put(.key, name)
            object.put(.value) { json in
                json.writeObject(Keys.self) {
                    switch value {
                    case .text(let text): $0.put(.stringValue, text)
                    case .number(let number): $0.put(.intValue, String(number))
                    }
                }
            }
        }
    }
}

private func hexadecimal(_ number: UInt64) -> String {
    let digits = String(number, radix: 16)
    return String(repeating: "0", count: 16 - digits.utf8.count) + digits
}
