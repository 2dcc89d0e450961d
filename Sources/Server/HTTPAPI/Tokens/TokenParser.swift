import ApusAPIModel
import ApusPrimitives
import ApusViews

/// Reads what a new token is to allow.
struct TokenParser {
    private static let names = ["scopes", "queues", "types", "rate", "expires_in"]

    private var reader: FieldReader
    private var token: TokenSettings

    /// - Parameter token: has its name, its digest and its time.
    static func parse(_ body: [UInt8], into token: TokenSettings) throws(Problem) -> TokenSettings {
        var parser = TokenParser(
            reader: FieldReader(JSONPullParser(body), limit: APILimits.reportedErrors), token: token)
        do {
            try parser.read()
            try parser.reader.parser.finish()
        } catch {
            throw Problem.malformed(error)
        }
        guard parser.reader.errors.isEmpty else { throw Problem.invalid(parser.reader.errors, in: "token") }
        return parser.token
    }

    private mutating func read() throws(JSONError) {
        guard try reader.next(isObjectNamed: "an object with \"scopes\"") else { return }
        try reader.parser.beginObject()
        var members = FieldReader.Members(of: Self.names)
        let scopes = TokenScopes.all.names.joined(separator: ", ")
        while let (key, place) = try reader.next(&members) {
            switch key {
            case "scopes":
                let names = try texts(place, "one of \(scopes)") { TokenScopes.all.names.contains($0) }
                for (name, scope) in TokenScopes.named where names.contains(name) { token.scopes.insert(scope) }
            case "queues":
                token.queues = try texts(place, "a queue name, or a prefix followed by * such as mail.*") {
                    $0 == "*" || TokenSettings.isPattern($0) && NodeName.isValid(String($0.prefix { $0 != "*" }))
                }
            case "types":
                token.types = try texts(place, "a task type, or a prefix followed by *", TokenSettings.isPattern)
            case "rate": token.rate = try reader.whole(place, in: 1...Int(Limits.tokenRate)).map { UInt32($0) }
            default:
                let life = try reader.seconds(place, upTo: Limits.tokenSeconds, allowsZero: false)
                if let life { token.expiresAt = token.createdAt + .milliseconds(Int64(life)) }
            }
        }
        if token.scopes.isEmpty, reader.errors.isEmpty {
            reader.report("/scopes", "must list at least one of \(scopes)")
        }
        if token.scopes.contains(.admin), token.hasPatterns {
            reader.report(
                token.queues.isEmpty ? "/types" : "/queues",
                "cannot be combined with the admin scope, because an admin can create unrestricted tokens")
        }
    }

    private mutating func texts(
        _ pointer: String, _ expected: String, _ isRight: (String) -> Bool
    ) throws(JSONError) -> [String] {
        guard try reader.next(is: .array, pointer) else { return [] }
        try reader.parser.beginArray()
        var texts: [String] = []
        var isFirst = true
        var count = 0
        while try reader.parser.nextElement(isFirst: &isFirst) {
            let place = "\(pointer)/\(count)"
            count += 1
            guard let text = try reader.string(place, orNull: false), count <= Limits.tokenPatterns else { continue }
            if isRight(text) {
                texts.append(text)
            } else {
                reader.report(place, "must be \(expected), got \(quoted(text))")
            }
        }
        if count > Limits.tokenPatterns {
            reader.report(pointer, "must have at most \(Limits.tokenPatterns) entries, got \(count)")
        }
        return texts
    }
}

extension Limits {
    /// The longest life that a token can be given: 10 years.
    static let tokenSeconds = 3650 * 86_400
}
