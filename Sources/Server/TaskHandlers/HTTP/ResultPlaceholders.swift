import ApusPrimitives
import ApusService
import ApusTaskExecution
import Foundation

/// Substitutes the results of earlier tasks into the payload of an `http` task that has `"fill": true`:
///
///     {"url": "https://example.com/charges/{{result.body.id}}/refunds",
///      "json": {"amount": "{{result.body.amount}}"}, "fill": true}
///
/// `result` refers to the task's only dependency, or to the task that it undoes. `results.0`, `results.1` and so on
/// refer to several dependencies, in the order of `depends_on`. A missing value fails the task permanently. Values in
/// `url` are percent-encoded.
enum ResultPlaceholders {
    static func payloadWithResultsSubstituted(of attempt: TaskAttempt) async throws -> [UInt8] {
        let members = try JSONParser.rawMembers(of: attempt.payload)
        guard let fill = members["fill"], fill.elementsEqual("true".utf8) else { return attempt.payload }
        var results: [Int: [UInt8]] = [:]
        for path in PayloadTemplate(attempt.payload).placeholderPaths {
            guard let number = dependencyIndex(inPlaceholderPath: path, dependencyCount: attempt.parents.count) else {
                throw HandlerError.invalidPayload(
                    "cannot resolve {{\(path)}} in the payload (dependencies with results: "
                        + "\(attempt.parents.count)); use {{result...}} for a single dependency, or "
                        + "{{results.N...}} to select one, counting from 0")
            }
            if results[number] == nil { results[number] = try await attempt.result(of: attempt.parents[number]) }
        }
        var filled = Array("{".utf8)
        for (name, value) in members.indexSorted(by: { $0.key < $1.key }) {
            if filled.count > 1 { filled.append(UInt8(ascii: ",")) }
            filled += OrderedJSON.string(name).bytes + [UInt8(ascii: ":")]
            let limit = Limits.resultBytes - filled.count
            let part = try PayloadTemplate(Array(value)).rendered(maxBytes: limit) { path throws(HandlerError) in
                let components = path.split(separator: ".").dropFirst(path.hasPrefix("results") ? 2 : 1)
                guard let number = dependencyIndex(inPlaceholderPath: path, dependencyCount: attempt.parents.count),
                    let result = results[number],
                    let value = JSONPullParser.rawValue(atPath: components, in: result)
                else {
                    throw .invalidPayload(
                        "the payload refers to {{\(path)}}, which does not exist in the dependency's result")
                }
                return name == "url" ? percentEncoded(value) : value
            }
            guard let part else {
                throw HandlerError(
                    type: "too_large",
                    message: """
                        the payload exceeds \(Limits.resultBytes) bytes after substituting the results of its \
                        dependencies
                        """,
                    isRetryable: false)
            }
            filled += part
        }
        return filled + [UInt8(ascii: "}")]
    }

    /// Returns the index of the dependency that a placeholder refers to, or nil if there is no such dependency.
    private static func dependencyIndex(inPlaceholderPath path: String, dependencyCount count: Int) -> Int? {
        let components = path.split(separator: ".")
        if components.first == "result" { return count == 1 ? 0 : nil }
        guard components.first == "results", components.count > 1, let number = Int(components[1]) else { return nil }
        return (0..<count).contains(number) ? number : nil
    }

    private static func percentEncoded(_ value: ArraySlice<UInt8>) -> ArraySlice<UInt8> {
        var text = String(decoding: value, as: UTF8.self)
        // Dropped: a JSON parsing error, because a value that is not a JSON string is used verbatim.
        if case .string(let content)? = try? JSONParser.parse(Array(value)) { text = content }
        return OrderedJSON.string(text.urlEscaped).bytes[...]
    }
}
