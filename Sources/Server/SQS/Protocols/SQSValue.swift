import ApusPrimitives

/// The parameters or the result of an action, independent of the protocol. Names are those of the JSON protocol.
/// Numbers in parameters are text, because the query protocol has no types.
enum SQSValue: Equatable, Sendable {
    struct Member: Equatable, Sendable {
        let name: String
        let value: SQSValue
    }

    case text(String)
    case flag(Bool)
    case number(Int)
    case list([SQSValue])
    case object([Member])

    /// Creates an object of the members whose value is not nil.
    init(_ members: KeyValuePairs<String, SQSValue?>) {
        self = .object(members.compactMap { name, value in value.map { Member(name: name, value: $0) } })
    }

    /// Returns an object with the entries sorted by name, or nil if there are none.
    static func map(_ entries: [String: String]) -> SQSValue? {
        entries.isEmpty
            ? nil : .object(entries.keys.indexSorted().map { Member(name: $0, value: .text(entries[$0] ?? "")) })
    }

    subscript(name: String) -> SQSValue? {
        guard case .object(let members) = self else { return nil }
        return members.first { $0.name == name }?.value
    }

    // MARK: Reading parameters

    func text(_ name: String) throws(SQSError) -> String? {
        guard let value = self[name] else { return nil }
        guard case .text(let text) = value else { throw .wrongType(of: name, expected: "a string") }
        return text
    }

    func requiredText(_ name: String) throws(SQSError) -> String {
        guard let text = try text(name), !text.isEmpty else { throw .missingParameter(name) }
        return text
    }

    func integer(_ name: String, in range: ClosedRange<Int>) throws(SQSError) -> Int? {
        guard let text = try text(name) else { return nil }
        guard let number = Int(text), range.contains(number) else {
            throw .invalidValue(text, of: name, reason: "Must be between \(range.lowerBound) and \(range.upperBound).")
        }
        return number
    }

    func elements(_ name: String) throws(SQSError) -> [SQSValue] {
        guard let value = self[name] else { return [] }
        guard case .list(let elements) = value else { throw .wrongType(of: name, expected: "a list") }
        return elements
    }

    func texts(_ name: String) throws(SQSError) -> [String] {
        var texts: [String] = []
        for element in try elements(name) {
            guard case .text(let text) = element else { throw .wrongType(of: name, expected: "a list of strings") }
            texts.append(text)
        }
        return texts
    }

    func members(_ name: String) throws(SQSError) -> [Member] {
        switch self[name] {
        case .object(let members)?: members
        // PHP encodes an empty map as an empty list.
        case nil, .list([])?: []
        default: throw .wrongType(of: name, expected: "a map")
        }
    }

    func textMap(_ name: String) throws(SQSError) -> [String: String] {
        var entries: [String: String] = [:]  // Bound: `Limits.sqsRequestValues`.
        for member in try members(name) {
            guard case .text(let text) = member.value else { throw .wrongType(of: name, expected: "a map of strings") }
            entries[member.name] = text
        }
        return entries
    }
}

extension Limits {
    /// The maximum number of values in a request. A full batch with all attributes has about 400.
    static let sqsRequestValues = 1000
    /// The maximum nesting depth of a request's parameters.
    static let sqsRequestDepth = 8
}
