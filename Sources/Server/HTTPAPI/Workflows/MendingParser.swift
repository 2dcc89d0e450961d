import ApusAPIModel
import ApusPrimitives
import ApusTaskLedger

/// Reads the bodies of retries, which may give tasks other payloads.
enum MendingParser {
    /// Of a task; nil: it keeps its own. A body that is no object of JSON was never read, and still is not.
    static func payload(of request: APIRequest) throws(Problem) -> [UInt8]? {
        guard request.body.first(where: { $0 > 0x20 }) == UInt8(ascii: "{") else { return nil }
        return try read(request) { reader throws(JSONError) in try payload("", &reader) }
    }

    /// Of a workflow.
    static func payloads(of request: APIRequest) throws(Problem) -> [NewPayload] {
        guard !request.body.isEmpty else { return [] }
        return try read(request) { reader throws(JSONError) in
            guard try reader.next(isObjectNamed: "an object with \"tasks\"") else { return [] }
            try reader.parser.beginObject()
            var members = FieldReader.Members(of: ["tasks"])
            var payloads: [NewPayload] = []
            while let (_, place) = try reader.next(&members) { payloads = try steps(place, &reader) }
            return payloads
        }
    }

    private static func steps(_ pointer: String, _ reader: inout FieldReader) throws(JSONError) -> [NewPayload] {
        guard try reader.next(is: .object, pointer, "an object keyed by step ref") else { return [] }
        try reader.parser.beginObject()
        var payloads: [NewPayload] = []
        var isFirst = true
        while let ref = try reader.parser.nextKey(isFirst: &isFirst) {
            let place = pointer + ApusHTTPAPI.pointer(to: ref)
            guard let payload = try payload(place, &reader), payloads.count <= Limits.newPayloads else { continue }
            if payloads.contains(where: { $0.ref == ref }) { reader.report(place, "must not appear more than once") }
            if !(1...Limits.nameBytes).contains(ref.utf8.count) { reader.report(place, "is not a valid step ref") }
            payloads.append(NewPayload(ref: ref, payload: payload))
        }
        if payloads.count > Limits.newPayloads {
            reader.report(pointer, "must list at most \(Limits.newPayloads) steps")
        }
        if payloads.reduce(0, { $0 + $1.payload.count }) > Limits.workflowBytes {
            reader.report(pointer, "must have at most \(Limits.workflowBytes) bytes of payloads in total")
        }
        return payloads
    }

    private static func payload(_ pointer: String, _ reader: inout FieldReader) throws(JSONError) -> [UInt8]? {
        guard try reader.next(is: .object, pointer, "an object with \"payload\"", orNull: false) else { return nil }
        try reader.parser.beginObject()
        var members = FieldReader.Members(of: ["payload"], at: pointer)
        var payload: [UInt8]?
        while let (_, place) = try reader.next(&members) {
            let range = try reader.parser.skipValue()
            if range.count > Limits.payloadBytes {
                reader.report(place, "must be at most \(Limits.payloadBytes) bytes, got \(range.count)")
            }
            payload = Array(reader.parser.bytes[range])
        }
        return payload
    }

    private static func read<Value>(
        _ request: APIRequest, _ body: (inout FieldReader) throws(JSONError) -> Value
    ) throws(Problem) -> Value {
        // Scripts send an empty object with whatever type their tool chooses.
        if request.body.count > 4 { _ = try BodyFormat.of(request.headers, allowsLines: false) }
        var reader = FieldReader(JSONPullParser(request.body), limit: APILimits.reportedErrors)
        let value: Value
        do {
            value = try body(&reader)
            try reader.parser.finish()
        } catch {
            throw Problem.malformed(error)
        }
        guard reader.errors.isEmpty else { throw Problem.invalid(reader.errors, in: "retry request") }
        return value
    }
}
