import Foundation
import Synchronization

// Foundation's decoder does not reveal the text of a value, and its encoder cannot insert text. `JSON` passes one of
// these types in `userInfo`, so that `RawJSON` can do both.

/// Finds the text of a value in the document that is being decoded, by its coding path.
final class RawJSONSource: Sendable {
    static let key = JSON.userInfoKey(named: "apus.source")

    private struct Container {
        var members: [String: Range<Int>] = [:]
        var elements: [Range<Int>] = []
    }

    private let document: Data
    /// The containers that have been scanned, by offset. Without them, an array of raw values would take quadratic time.
    private let containers = Mutex<[Int: Container]>([:])

    init(_ document: Data) { self.document = document }

    func value(at path: [any CodingKey]) -> RawJSON? {
        var range = 0..<document.count
        for key in path {
            let container = container(at: range.lowerBound)
            let element = key.intValue.flatMap {
                container.elements.indices.contains($0) ? container.elements[$0] : nil
            }
            guard let child = element ?? container.members[key.stringValue] else { return nil }
            range = child
        }
        return RawJSON(unchecked: document).part(at: range)
    }

    private func container(at offset: Int) -> Container {
        containers.withLock { containers in
            if let known = containers[offset] { return known }
            var container = Container()
            // Of two members with one name, `JSONDecoder` reads the first.
            for child in (JSONScanner.children(in: document, at: offset) ?? []).reversed() {
                if let name = child.name {
                    container.members[JSONScanner.name(at: name, in: document)] = child.value
                } else {
                    container.elements.append(child.value)
                }
            }
            container.elements.reverse()
            containers[offset] = container
            return container
        }
    }
}

/// Lets raw values be encoded as placeholder strings, which are then replaced in the encoder's output.
final class RawJSONPlaceholders: Sendable {
    static let key = JSON.userInfoKey(named: "apus.placeholders")
    /// Random and never sent, so that no other string can start with it.
    private static let prefix = UUID().uuidString

    private let values = Mutex<[RawJSON]>([])

    /// Returns the string to encode instead of the value.
    func add(_ value: RawJSON) -> String {
        values.withLock { values in
            values.append(value)
            return "\(Self.prefix)\(values.count - 1)"
        }
    }

    func replace(in output: Data) -> Data {
        let values = values.withLock { $0 }
        guard !values.isEmpty else { return output }
        var (result, rest) = (Data(), output[...])
        let start = Data("\"\(Self.prefix)".utf8)
        while let found = rest.range(of: start) {
            let digits = rest[found.upperBound...].prefix { $0 != UInt8(ascii: "\"") }
            result += rest[..<found.lowerBound]
            result += values[digits.reduce(0) { 10 * $0 + Int($1 - UInt8(ascii: "0")) }].data
            rest = rest[(digits.endIndex + 1)...]
        }
        return result + rest
    }
}
