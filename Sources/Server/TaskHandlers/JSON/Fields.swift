import ApusPrimitives
import ApusTaskExecution

/// Strict, typed access to the fields of one JSON object in a payload. An unknown field is an error that suggests the
/// closest known name, and a value of the wrong type is also an error. A `null` field counts as absent.
struct Fields {
    /// The object's path for error messages, such as `payload` or `payload.filter[2]`.
    let location: String
    private let members: [String: OrderedJSON]

    init(_ value: OrderedJSON, at location: String, known: [String]) throws(HandlerError) {
        guard case .object(let members) = value else {
            throw .invalidPayload(
                "\(location) is \(value.kind), expected an object with \(known.joined(separator: ", "))")
        }
        var table: [String: OrderedJSON] = [:]
        for member in members {
            guard known.contains(member.name) else {
                let hint = nearestName(to: member.name, among: known).map { "did you mean \"\($0)\"?" }
                let names = "valid fields: \(known.joined(separator: ", "))"
                throw .invalidPayload("\(location) has an unknown field \"\(member.name)\"; \(hint ?? names)")
            }
            if member.value != .null { table[member.name] = member.value }
        }
        self.location = location
        self.members = table
    }

    func fieldError(_ fieldName: String, _ problem: String) -> HandlerError {
        .invalidPayload("\(location).\(fieldName) \(problem)")
    }

    func value(_ fieldName: String) -> OrderedJSON? { members[fieldName] }

    func string(_ fieldName: String) throws(HandlerError) -> String? {
        switch members[fieldName] {
        case nil: return nil
        case .string(let text): return text
        case .some(let other): throw fieldError(fieldName, "is \(other.kind), expected a string")
        }
    }

    func boolean(_ fieldName: String) throws(HandlerError) -> Bool? {
        switch members[fieldName] {
        case nil: return nil
        case .boolean(let value): return value
        case .some(let other): throw fieldError(fieldName, "is \(other.kind), expected true or false")
        }
    }

    func integer(_ fieldName: String, in range: ClosedRange<Int>) throws(HandlerError) -> Int? {
        let expected = "expected an integer from \(range.lowerBound) to \(range.upperBound)"
        switch members[fieldName] {
        case nil: return nil
        case .integer(let value):
            guard let value = Int(exactly: value), range.contains(value) else {
                throw fieldError(fieldName, "is \(value), \(expected)")
            }
            return value
        case .some(let other): throw fieldError(fieldName, "is \(other.kind), \(expected)")
        }
    }

    func number(_ fieldName: String, in range: ClosedRange<Double>) throws(HandlerError) -> Double? {
        let expected = "expected a number from \(range.lowerBound) to \(range.upperBound)"
        let value: Double
        switch members[fieldName] {
        case nil: return nil
        case .integer(let integer): value = Double(integer)
        case .number(let number): value = number
        case .numeral(let text): value = Double(text) ?? .infinity
        case .some(let other): throw fieldError(fieldName, "is \(other.kind), \(expected)")
        }
        guard range.contains(value) else { throw fieldError(fieldName, "is \(value), \(expected)") }
        return value
    }

    /// Returns the elements of an array field, or an empty array if the field is absent.
    func array(_ fieldName: String, upTo limit: Int) throws(HandlerError) -> [OrderedJSON] {
        switch members[fieldName] {
        case nil: return []
        case .array(let elements):
            guard elements.count <= limit else {
                throw fieldError(fieldName, "has \(elements.count) elements, but the limit is \(limit)")
            }
            return elements
        case .some(let other): throw fieldError(fieldName, "is \(other.kind), expected an array")
        }
    }

    func strings(_ fieldName: String, upTo limit: Int) throws(HandlerError) -> [String] {
        var strings: [String] = []
        for (index, element) in try array(fieldName, upTo: limit).enumerated() {
            guard case .string(let text) = element else {
                throw fieldError("\(fieldName)[\(index)]", "is \(element.kind), expected a string")
            }
            strings.append(text)
        }
        return strings
    }

    /// Returns the case of `Choice` whose raw value equals the field's string, or nil if the field is absent. Throws if
    /// no case matches.
    func enumValue<Choice: RawRepresentable & CaseIterable>(
        _ fieldName: String, _: Choice.Type
    ) throws(HandlerError) -> Choice? where Choice.RawValue == String {
        guard let text = try string(fieldName) else { return nil }
        guard let choice = Choice(rawValue: text) else {
            let names = Choice.allCases.map(\.rawValue).joined(separator: ", ")
            throw fieldError(fieldName, "is \"\(text)\", expected one of \(names)")
        }
        return choice
    }

    /// Returns `value` unwrapped. If `value` is nil, throws an error that the field `fieldName` is required.
    func requireValue<Value>(_ fieldName: String, _ value: Value?) throws(HandlerError) -> Value {
        guard let value else { throw fieldError(fieldName, "is required") }
        return value
    }
}
