import ApusPrimitives
import ApusSecurity
import ApusViews

/// Parses the body of `POST /api/tokens/{name}`: the new token's scopes, patterns, rate limit and lifetime.
struct TokenParser {
    private static let fieldNames = ["scopes", "queues", "types", "rate", "expires_in", "aws"]

    private var reader: FieldReader
    private var token: APITokenSettings

    /// Parses the body, and returns `token` with the requested permissions.
    ///
    /// - Parameter token: The new token, with its name, digest and creation time already set.
    static func parse(_ body: [UInt8], into token: APITokenSettings) throws(Problem) -> APITokenSettings {
        var parser = TokenParser(
            reader: FieldReader(JSONPullParser(body), limit: APILimits.reportedErrors), token: token)
        do {
            try parser.readRequestBody()
            try parser.reader.parser.requireEndOfInput()
        } catch {
            throw Problem.malformedJSON(error)
        }
        guard parser.reader.errors.isEmpty else { throw Problem.invalid(parser.reader.errors, in: "token") }
        return parser.token
    }

    private mutating func readRequestBody() throws(JSONError) {
        guard try reader.validateRootIsObject(describedAs: "an object with \"scopes\"") else { return }
        try reader.parser.beginObject()
        var members = FieldReader.Members(of: Self.fieldNames)
        let scopes = TokenScopes.all.names.joined(separator: ", ")
        while let (key, fieldPointer) = try reader.nextMember(&members) {
            switch key {
            case "scopes":
                let names = try readStringArray(at: fieldPointer, expectedFormat: "one of \(scopes)") {
                    TokenScopes.all.names.contains($0)
                }
                for (name, scope) in TokenScopes.named where names.contains(name) { token.scopes.insert(scope) }
            case "queues":
                token.queues = try readStringArray(
                    at: fieldPointer, expectedFormat: "a queue name, or a prefix followed by * such as mail.*"
                ) {
                    $0 == "*"
                        || APITokenSettings.isValidPattern($0) && NodeName.isValid(String($0.prefix { $0 != "*" }))
                }
            case "types":
                token.types = try readStringArray(
                    at: fieldPointer, expectedFormat: "a task type, or a prefix followed by *",
                    isValid: APITokenSettings.isValidPattern)
            case "aws":
                if try reader.readBool(at: fieldPointer) == true { token.accessKeySalt = Secret.randomBytes() }
            case "rate":
                token.rate = try reader.readInteger(at: fieldPointer, in: 1...Int(Limits.tokenRate)).map { UInt32($0) }
            default:
                let lifetime = try reader.readSecondsAsMilliseconds(
                    at: fieldPointer, maxSeconds: Limits.tokenLifetimeSeconds, allowsZero: false)
                if let lifetime { token.expiresAt = token.createdAt + .milliseconds(Int64(lifetime)) }
            }
        }
        if token.scopes.isEmpty, reader.errors.isEmpty {
            reader.reportError(at: "/scopes", "must list at least one of \(scopes)")
        }
        if token.scopes.contains(.admin), token.hasPatterns {
            reader.reportError(
                at: token.queues.isEmpty ? "/types" : "/queues",
                "cannot be combined with the admin scope, because an admin can create unrestricted tokens")
        }
    }

    private mutating func readStringArray(
        at jsonPointer: String, expectedFormat: String, isValid: (String) -> Bool
    ) throws(JSONError) -> [String] {
        guard try reader.validateNextValueKind(.array, at: jsonPointer) else { return [] }
        try reader.parser.beginArray()
        var texts: [String] = []
        var isFirst = true
        var count = 0
        while try reader.parser.advanceToNextElement(isFirst: &isFirst) {
            let fieldPointer = "\(jsonPointer)/\(count)"
            count += 1
            guard let text = try reader.readString(at: fieldPointer, allowsNull: false), count <= Limits.tokenPatterns
            else {
                continue
            }
            if isValid(text) {
                texts.append(text)
            } else {
                reader.reportError(at: fieldPointer, "must be \(expectedFormat), got \(quoted(text))")
            }
        }
        if count > Limits.tokenPatterns {
            reader.reportError(at: jsonPointer, "must have at most \(Limits.tokenPatterns) entries, got \(count)")
        }
        return texts
    }
}

extension Limits {
    /// The maximum lifetime of a token that expires, in seconds (10 years).
    static let tokenLifetimeSeconds = 3650 * 86_400
}
