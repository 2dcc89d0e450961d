import ApusPrimitives
import ApusTaskExecution
import HTTPTypes

/// The decoded and strictly validated payload of an `http` task.
struct HTTPRequest {
    var address: WebAddress
    var method: HTTPTypes.HTTPRequest.Method
    var headers = HTTPFields()
    var body: [UInt8]?
    var timeout: Duration
    /// The statuses that count as success. Nil means 200...299.
    var expected: [Int]?
    /// The names of the headers that contain a secret.
    private var secretHeaders: [HTTPField.Name] = []

    private static let methods: [HTTPTypes.HTTPRequest.Method] = [
        .get, .head, .post, .put, .patch, .delete, .options,
    ]
    /// The framing and connection headers, which a payload cannot set because the HTTP client sets them itself.
    private static let reservedHeaders: Set<String> = [
        "host", "content-length", "transfer-encoding", "connection", "upgrade", "te", "trailer", "keep-alive", "expect",
        "proxy-authorization", "proxy-connection",
    ]

    /// Decodes and validates the request that an attempt's payload describes.
    ///
    /// - Parameter payload: The attempt's payload, with result placeholders already substituted.
    init(_ attempt: TaskAttempt, _ payload: [UInt8], _ secrets: inout AttemptSecrets) throws(HandlerError) {
        let fields = try Fields(
            try JSONParser.parse(payload, verbatimMember: "json"), at: "payload",
            known: ["url", "method", "headers", "body", "json", "timeout", "expect", "fill"])
        // Only check that the `fill` field is a Boolean. The placeholder substitution that it requests has already been
        // done.
        _ = try fields.boolean("fill")
        let url = try fields.requireValue("url", try fields.string("url"))
        do throws(WebAddress.Invalid) {
            address = try WebAddress(url)
        } catch {
            throw fields.fieldError("url", error.description)
        }
        let json = try JSONParser.rawMembers(of: payload)["json"]
        switch (try fields.string("body"), fields.value("json")) {
        case (.some, .some): throw fields.fieldError("json", "cannot be combined with \"body\"")
        case (let text?, nil): body = Array(text.utf8)
        // Send the JSON verbatim, so that numbers that are too large for Swift's types are preserved.
        case (nil, .some): body = json.map { Array($0) }
        case (nil, nil): body = nil
        }
        let name = try fields.string("method")?.uppercased() ?? (body == nil ? "GET" : "POST")
        guard let method = Self.methods.first(where: { $0.rawValue == name }) else {
            let names = Self.methods.map(\.rawValue).joined(separator: ", ")
            throw fields.fieldError("method", "is \"\(name)\", expected one of \(names)")
        }
        self.method = method
        if body != nil, method == .get || method == .head {
            throw fields.fieldError("method", "is \(name), which does not allow a request body")
        }
        timeout = .milliseconds(
            Int64((try fields.number("timeout", in: 0.1...Double(Limits.timeoutSeconds)) ?? 30) * 1000))
        if fields.value("expect") != nil {
            expected = []
            for element in try fields.array("expect", upTo: HandlerLimits.expectedStatuses) {
                guard case .integer(let status) = element, (200...599).contains(status) else {
                    throw fields.fieldError(
                        "expect", "contains \(element.kind) that is not an HTTP status from 200 to 599")
                }
                expected?.append(Int(status))
            }
        }
        try addPayloadHeaders(from: fields, secrets: &secrets)
        addDefaultHeaders(for: attempt, hasJSONBody: json != nil && body != nil)
    }

    private mutating func addPayloadHeaders(from fields: Fields, secrets: inout AttemptSecrets) throws(HandlerError) {
        guard let value = fields.value("headers") else { return }
        guard case .object(let members) = value else {
            throw fields.fieldError("headers", "is \(value.kind), expected an object of strings")
        }
        guard members.count <= HandlerLimits.requestHeaders else {
            throw fields.fieldError(
                "headers", "has \(members.count) fields, but the limit is \(HandlerLimits.requestHeaders)")
        }
        for member in members {
            let location = "headers.\(member.name)"
            guard let name = HTTPField.Name(member.name) else {
                throw fields.fieldError(location, "is not a valid header name")
            }
            guard !Self.reservedHeaders.contains(member.name.lowercased()) else {
                throw fields.fieldError(location, "is set automatically and cannot be overridden")
            }
            let text: String
            var limit = HandlerLimits.headerBytes
            switch member.value {
            case .string(let literal): text = literal
            case .object:
                text = try secrets.resolveSecret(
                    member.value, atPayloadPath: "\(fields.location).\(location)", for: .http(address))
                limit = HandlerLimits.secretHeaderBytes
                secretHeaders.append(name)
            default: throw fields.fieldError(location, "is \(member.value.kind), expected a string")
            }
            guard text.utf8.count <= limit, text.utf8.allSatisfy({ $0 == 0x09 || $0 >= 0x20 && $0 != 0x7F }) else {
                throw fields.fieldError(
                    location, "must be at most \(limit) bytes and must not contain control characters")
            }
            headers.append(HTTPField(name: name, value: text))
        }
        guard secretHeaders.isEmpty || !headers.contains(.acceptEncoding) else {
            throw fields.fieldError(
                "headers",
                """
                cannot include Accept-Encoding when a secret is used, because secrets cannot be masked in a \
                compressed response
                """)
        }
    }

    private mutating func addDefaultHeaders(for attempt: TaskAttempt, hasJSONBody: Bool) {
        func addHeaderIfAbsent(_ name: HTTPField.Name, _ value: String) {
            if !headers.contains(name) { headers[name] = value }
        }
        addHeaderIfAbsent(.userAgent, "apus/1")
        addHeaderIfAbsent(.accept, "*/*")
        // The idempotency key lets a receiver detect retries, and the fencing token lets it order attempts.
        addHeaderIfAbsent(.idempotencyKey, "\(attempt.id)")
        headers[.fencingToken] = "\(attempt.token)"
        if let trace = attempt.spec.labels["traceparent"] { addHeaderIfAbsent(.traceParent, trace) }
        if body != nil {
            addHeaderIfAbsent(.contentType, hasJSONBody ? "application/json" : "text/plain; charset=utf-8")
        }
    }

    /// Updates the request to follow a redirect to `next`.
    mutating func followRedirect(statusCode status: Int, to next: WebAddress) {
        // As in other clients, only 307 and 308 always preserve the method and the body (RFC 9110, section 15.4).
        if status == 303 && method != .head || (301...302).contains(status) && method == .post {
            method = .get
            body = nil
            headers[.contentType] = nil
        }
        // Never forward credentials to another origin.
        if !next.isSameOrigin(as: address) {
            headers[.authorization] = nil
            headers[.cookie] = nil
            for name in secretHeaders { headers[name] = nil }
        }
        address = next
    }
}
