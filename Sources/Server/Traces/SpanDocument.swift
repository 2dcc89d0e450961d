import ApusPrimitives

/// The JSON encoding of an OTLP `ExportTraceServiceRequest`.
///
/// OTLP deviates from the standard JSON mapping of Protocol Buffers: IDs are hexadecimal, and enumerations are numbers.
/// 64-bit integers, including times, are strings. Field names use lowerCamelCase.
struct SpanDocument: JSONWritable {
    var service: String
    var node: String
    /// The resource attributes to export in addition to `service.name`. An entry may override `service.instance.id`.
    var resource: [String: String]  // Bound: the size of `TraceSettings.resource`.
    var spans: [Span]

    private var attributes: [Span.Attribute] {
        let others = resource.merging(["service.instance.id": node]) { configured, _ in configured }
        return [Span.Attribute("service.name", service)]
            + others.indexSorted { $0.key < $1.key }.map { Span.Attribute($0.key, $0.value) }
    }

    private enum Keys: String, CodingKey {
        case resourceSpans, resource, scopeSpans, scope, name, spans, attributes
    }

    func write(to json: inout JSONWriter) {
        json.writeObject(keyedBy: Keys.self) { object in
            object.writeMember(.resourceSpans) { json in
                json.writeArray([Group(document: self)])
            }
        }
    }

    /// The single `ResourceSpans` element. All spans come from one node and one instrumentation scope.
    private struct Group: JSONWritable {
        var document: SpanDocument

        func write(to json: inout JSONWriter) {
            json.writeObject(keyedBy: Keys.self) { object in
                object.writeMember(.resource) { json in
                    json.writeObject(keyedBy: Keys.self) { $0.writeMember(.attributes, document.attributes) }
                }
                object.writeMember(.scopeSpans) { json in json.writeArray([Scope(spans: document.spans)]) }
            }
        }
    }

    private struct Scope: JSONWritable {
        var spans: [Span]

        func write(to json: inout JSONWriter) {
            json.writeObject(keyedBy: Keys.self) { object in
                object.writeMember(.scope) { json in
                    json.writeObject(keyedBy: Keys.self) { $0.writeMember(.name, "apus") }
                }
                object.writeMember(.spans, spans)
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
        json.writeObject(keyedBy: Keys.self) { object in
            object.writeMember(.traceId, paddedHexString(of: trace.high) + paddedHexString(of: trace.low))
            object.writeMember(.spanId, paddedHexString(of: id))
            if let parent { object.writeMember(.parentSpanId, paddedHexString(of: parent)) }
            object.writeMember(.name, name)
            object.writeMember(.kind, kind.rawValue)
            object.writeMember(.startTimeUnixNano, Self.unixNanosecondsText(start))
            object.writeMember(.endTimeUnixNano, Self.unixNanosecondsText(end))
            object.writeMember(.attributes, attributes)
            guard let errorMessage else { return }
            object.writeMember(.status) { json in
                json.writeObject(keyedBy: Keys.self) {
                    $0.writeMember(.code, Self.error)
                    $0.writeMember(.message, errorMessage)
                }
            }
        }
    }

    private static func unixNanosecondsText(_ time: Timestamp) -> String { "\(max(0, time.milliseconds))000000" }
}

extension Span.Attribute: JSONWritable {
    private enum Keys: String, CodingKey { case key, value, stringValue, intValue }

    func write(to json: inout JSONWriter) {
        json.writeObject(keyedBy: Keys.self) { object in
            object.writeMember(.key, name)
            object.writeMember(.value) { json in
                json.writeObject(keyedBy: Keys.self) {
                    switch value {
                    case .text(let text): $0.writeMember(.stringValue, text)
                    case .number(let number): $0.writeMember(.intValue, String(number))
                    }
                }
            }
        }
    }
}

private func paddedHexString(of number: UInt64) -> String {
    let digits = String(number, radix: 16)
    return String(repeating: "0", count: 16 - digits.utf8.count) + digits
}
