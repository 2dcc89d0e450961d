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

    func fieldError(_ name: String, _ what: String) -> HandlerError { .invalidPayload("\(location).\(name) \(what)") }

    func value(_ name: String) -> OrderedJSON? { members[name] }

    func string(_ name: String) throws(HandlerError) -> String? {
        switch members[name] {
        case nil: return nil
        case .string(let text): return text
        case .some(let other): throw fieldError(name, "is \(other.kind), expected a string")
        }
    }

    func boolean(_ name: String) throws(HandlerError) -> Bool? {
        switch members[name] {
        case nil: return nil
        case .boolean(let value): return value
        case .some(let other): throw fieldError(name, "is \(other.kind), expected true or false")
        }
    }

    func integer(_ name: String, in range: ClosedRange<Int>) throws(HandlerError) -> Int? {
        let expected = "expected an integer from \(range.lowerBound) to \(range.upperBound)"
        switch members[name] {
        case nil: return nil
        case .integer(let value):
            guard let value = Int(exactly: value), range.contains(value) else {
                throw fieldError(name, "is \(value), \(expected)")
            }
            return value
        case .some(let other): throw fieldError(name, "is \(other.kind), \(expected)")
        }
    }

    func number(_ name: String, in range: ClosedRange<Double>) throws(HandlerError) -> Double? {
        let expected = "expected a number from \(range.lowerBound) to \(range.upperBound)"
        let value: Double
        switch members[name] {
        case nil: return nil
        case .integer(let integer): value = Double(integer)
        case .number(let number): value = number
        case .numeral(let text): value = Double(text) ?? .infinity
        case .some(let other): throw fieldError(name, "is \(other.kind), \(expected)")
        }
        guard range.contains(value) else { throw fieldError(name, "is \(value), \(expected)") }
        return value
    }

    /// Returns the elements of an array field, or an empty array if the field is absent.
    func array(_ name: String, upTo limit: Int) throws(HandlerError) -> [OrderedJSON] {
        switch members[name] {
        case nil: return []
        case .array(let elements):
            guard elements.count <= limit else {
                throw fieldError(name, "has \(elements.count) elements, but the limit is \(limit)")
            }
            return elements
        case .some(let other): throw fieldError(name, "is \(other.kind), expected an array")
        }
    }

    func strings(_ name: String, upTo limit: Int) throws(HandlerError) -> [String] {
        var strings: [String] = []
        for (index, element) in try array(name, upTo: limit).enumerated() {
            guard case .string(let text) = element else {
                throw fieldError("\(name)[\(index)]", "is \(element.kind), expected a string")
            }
            strings.append(text)
        }
        return strings
    }

    /// Returns the case of `Choice` whose raw value is in the field, or nil if the field is absent.
    func enumValue<Choice: RawRepresentable & CaseIterable>(
        _ name: String, _: Choice.Type
    ) throws(HandlerError) -> Choice? where Choice.RawValue == String {
        guard let text = try string(name) else { return nil }
        guard let choice = Choice(rawValue: text) else {
            let names = Choice.allCases.map(\.rawValue).joined(separator: ", ")
            throw fieldError(name, "is \"\(text)\", expected one of \(names)")
        }
        return choice
    }

    /// Returns `value`, or throws an error that the field `name` is required if `value` is nil.
    func requireValue<Value>(_ name: String, _ value: Value?) throws(HandlerError) -> Value {
        guard let value else { throw fieldError(name, "is required") }
        return value
    }
}
