import ApusPrimitives
import ApusTaskExecution
import HTTPTypes

/// The payload of an `http` task, read strictly.
struct HTTPRequest {
    var address: WebAddress
    var method: HTTPTypes.HTTPRequest.Method
    var headers = HTTPFields()
    var body: [UInt8]?
    var timeout: Duration
    /// Statuses that are a success; nil: 200...299.
    var expected: [Int]?
    /// Headers that have a secret.
    private var secretHeaders: [HTTPField.Name] = []

    private static let methods: [HTTPTypes.HTTPRequest.Method] = [
        .get, .head, .post, .put, .patch, .delete, .options,
    ]
    /// What frames a request, or belongs to a connection, is the client's own.
    private static let reservedHeaders: Set<String> = [
        "host", "content-length", "transfer-encoding", "connection", "upgrade", "te", "trailer", "keep-alive", "expect",
        "proxy-authorization", "proxy-connection",
    ]

    /// - Parameter payload: with what is filled into that of the attempt.
    init(_ attempt: TaskAttempt, _ payload: [UInt8], _ secrets: inout AttemptSecrets) throws(HandlerError) {
        let fields = try Fields(
            try JSONParser.parse(payload, verbatimMember: "json"), at: "payload",
            known: ["url", "method", "headers", "body", "json", "timeout", "expect", "fill"])
        // It is done by now.
        _ = try fields.boolean("fill")
        let url = try fields.required("url", try fields.string("url"))
        do throws(WebAddress.Invalid) {
            address = try WebAddress(url)
        } catch {
            throw fields.fieldError("url", error.description)
        }
        let json = try JSONParser.rawMembers(of: payload)["json"]
        switch (try fields.string("body"), fields.value("json")) {
        case (.some, .some): throw fields.fieldError("json", "cannot be combined with \"body\"")
        case (let text?, nil): body = Array(text.utf8)
        // As it was sent: numbers too large for any of our types stay as they are.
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
        try readHeaders(fields, &secrets)
        addDefaultHeaders(attempt, isJSON: json != nil && body != nil)
    }

    private mutating func readHeaders(_ fields: Fields, _ secrets: inout AttemptSecrets) throws(HandlerError) {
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
                text = try secrets.resolve(member.value, at: "\(fields.location).\(location)", for: .http(address))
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

    private mutating func addDefaultHeaders(_ attempt: TaskAttempt, isJSON: Bool) {
        func add(_ name: HTTPField.Name, _ value: String) { if !headers.contains(name) { headers[name] = value } }
        add(.userAgent, "apus/1")
        add(.accept, "*/*")
        // A receiver can tell a repeat of a task by the first, and which of two attempts is the later one by the second.
        add(.idempotencyKey, "\(attempt.id)")
        headers[.fencingToken] = "\(attempt.token)"
        if let trace = attempt.spec.labels["traceparent"] { add(.traceParent, trace) }
        if body != nil { add(.contentType, isJSON ? "application/json" : "text/plain; charset=utf-8") }
    }

    /// Goes where an answer of 3xx leads.
    mutating func followRedirect(_ status: Int, to next: WebAddress) {
        // As all clients do (RFC 9110, section 15.4): only 307 and 308 ask for the same again.
        if status == 303 && method != .head || (301...302).contains(status) && method == .post {
            method = .get
            body = nil
            headers[.contentType] = nil
        }
        // What was meant for one site is not told to another.
        if !next.isSameOrigin(as: address) {
            headers[.authorization] = nil
            headers[.cookie] = nil
            for name in secretHeaders { headers[name] = nil }
        }
        address = next
    }
}
