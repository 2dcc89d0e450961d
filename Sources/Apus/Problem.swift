package import Foundation

/// What a node has against a request, or against one task of many.
package struct Problem: Decodable, Sendable {
    fileprivate struct Item: Decodable {
        var pointer: String
        var detail: String
    }
    private var type: String?
    private var status: Int?
    private var detail: String
    private var errors: [Item]?

    /// What is thrown for an answer: `Unavailable` if another node, or a later time, may help; else `Refused`.
    package static func error(_ status: Int, _ answer: Data) -> any Error {
        // Dropped: the status is told instead.
        if let problem = try? JSONDecoder().decode(Problem.self, from: answer) {
            return error(status, problem.text, mayPass: problem.isUnderWay)
        }
        // No node says what is no JSON: it may be the page of a proxy whose node restarts.
        return error(
            status, "unexpected response with HTTP status \(status)", mayPass: !answer.isEmpty && status != 413)
    }

    /// The same for one task of many.
    var error: any Error { Self.error(status ?? 500, text, mayPass: isUnderWay) }

    private static func error(_ status: Int, _ text: String, mayPass: Bool) -> any Error {
        guard mayPass || status >= 500 || [408, 421, 429].contains(status) else {
            return Refused(status: status, detail: text)
        }
        return Unavailable(reason: text)
    }

    /// An earlier request with the same key is just being decided: asked again, it has an answer.
    private var isUnderWay: Bool { type?.hasSuffix("#key-pending") == true }

    private var text: String {
        let errors = (errors ?? []).map { "\($0.pointer): \($0.detail)" }.joined(separator: "; ")
        return errors.isEmpty ? detail : "\(detail) (\(errors))"
    }
}
