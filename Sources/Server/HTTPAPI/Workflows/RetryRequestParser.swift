import ApusPrimitives
import ApusTaskLedger

/// Parses the bodies of task and workflow retry requests, which can replace payloads.
enum RetryRequestParser {
    /// Returns the new payload for a task retry, or nil if the task keeps its payload. A body that is not a JSON object
    /// is ignored, for compatibility with earlier releases.
    static func parseTaskPayload(of request: APIRequest) throws(Problem) -> [UInt8]? {
        guard request.body.first(where: { $0 > 0x20 }) == UInt8(ascii: "{") else { return nil }
        return try parseBody(of: request) { reader throws(JSONError) in try readPayload(at: "", from: &reader) }
    }

    /// Returns the new step payloads for a workflow retry. Empty if the request has no body.
    static func parseStepPayloads(of request: APIRequest) throws(Problem) -> [NewPayload] {
        guard !request.body.isEmpty else { return [] }
        return try parseBody(of: request) { reader throws(JSONError) in
            guard try reader.validateRootIsObject(describedAs: "an object with \"tasks\"") else { return [] }
            try reader.parser.beginObject()
            var members = FieldReader.Members(of: ["tasks"])
            var payloads: [NewPayload] = []
            while let (_, fieldPointer) = try reader.nextMember(&members) {
                payloads = try readStepPayloads(at: fieldPointer, from: &reader)
            }
            return payloads
        }
    }

    private static func readStepPayloads(at jsonPointer: String, from reader: inout FieldReader) throws(JSONError)
        -> [NewPayload]
    {
        guard try reader.validateNextValueKind(.object, at: jsonPointer, describedAs: "an object keyed by step ref")
        else { return [] }
        try reader.parser.beginObject()
        var payloads: [NewPayload] = []
        var isFirst = true
        while let ref = try reader.parser.readNextKey(isFirst: &isFirst) {
            let fieldPointer = jsonPointer + ApusHTTPAPI.jsonPointerSegment(for: ref)
            guard let payload = try readPayload(at: fieldPointer, from: &reader), payloads.count <= Limits.newPayloads
            else {
                continue
            }
            if payloads.contains(where: { $0.ref == ref }) {
                reader.reportError(at: fieldPointer, "must not appear more than once")
            }
            if !(1...Limits.nameBytes).contains(ref.utf8.count) {
                reader.reportError(at: fieldPointer, "is not a valid step ref")
            }
            payloads.append(NewPayload(ref: ref, payload: payload))
        }
        if payloads.count > Limits.newPayloads {
            reader.reportError(at: jsonPointer, "must list at most \(Limits.newPayloads) steps")
        }
        if payloads.reduce(0, { $0 + $1.payload.count }) > Limits.workflowBytes {
            reader.reportError(at: jsonPointer, "must have at most \(Limits.workflowBytes) bytes of payloads in total")
        }
        return payloads
    }

    private static func readPayload(at jsonPointer: String, from reader: inout FieldReader) throws(JSONError)
        -> [UInt8]?
    {
        guard
            try reader.validateNextValueKind(
                .object, at: jsonPointer, describedAs: "an object with \"payload\"", allowsNull: false)
        else {
            return nil
        }
        try reader.parser.beginObject()
        var members = FieldReader.Members(of: ["payload"], at: jsonPointer)
        var payload: [UInt8]?
        while let (_, fieldPointer) = try reader.nextMember(&members) {
            let range = try reader.parser.skipValue()
            if range.count > Limits.payloadBytes {
                reader.reportError(at: fieldPointer, "must be at most \(Limits.payloadBytes) bytes, got \(range.count)")
            }
            payload = Array(reader.parser.bytes[range])
        }
        return payload
    }

    private static func parseBody<Value>(
        of request: APIRequest, using readValue: (inout FieldReader) throws(JSONError) -> Value
    ) throws(Problem) -> Value {
        // Skip the `Content-Type` check for a tiny body, because scripts often send `{}` with their HTTP tool's default
        // content type.
        if request.body.count > 4 { _ = try BodyFormat.validate(request.headers, allowsNDJSON: false) }
        var reader = FieldReader(JSONPullParser(request.body), limit: APILimits.reportedErrors)
        let value: Value
        do {
            value = try readValue(&reader)
            try reader.parser.requireEndOfInput()
        } catch {
            throw Problem.malformedJSON(error)
        }
        guard reader.errors.isEmpty else { throw Problem.invalid(reader.errors, in: "retry request") }
        return value
    }
}
