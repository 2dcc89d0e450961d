package import Foundation

/// What a node has against a request, or against one task of many.
package struct ProblemDetails: Decodable, Sendable {
    fileprivate struct FieldError: Decodable {
        var pointer: String
        var detail: String
    }
    private var type: String?
    private var status: Int?
    private var detail: String
    private var errors: [FieldError]?

    /// What is thrown for an answer: `Unavailable` if another node, or a later time, may help; else `Refused`.
    package static func makeError(_ status: Int, _ response: Data) -> any Error {
        // Dropped: the status is told instead.
        if let problem = try? JSONDecoder().decode(ProblemDetails.self, from: response) {
            return makeError(status, problem.text, isTransient: problem.isKeyPending)
        }
        // No node says what is no JSON: it may be the page of a proxy whose node restarts.
        return makeError(
            status, "unexpected response with HTTP status \(status)", isTransient: !response.isEmpty && status != 413)
    }

    /// The same for one task of many.
    var error: any Error { Self.makeError(status ?? 500, text, isTransient: isKeyPending) }

    private static func makeError(_ status: Int, _ text: String, isTransient: Bool) -> any Error {
        guard isTransient || status >= 500 || [408, 421, 429].contains(status) else {
            return Refused(status: status, detail: text)
        }
        return Unavailable(reason: text)
    }

    /// An earlier request with the same key is just being decided: asked again, it has an answer.
    private var isKeyPending: Bool { type?.hasSuffix("#key-pending") == true }

    private var text: String {
        let errors = (errors ?? []).map { "\($0.pointer): \($0.detail)" }.joined(separator: "; ")
        return errors.isEmpty ? detail : "\(detail) (\(errors))"
    }
}
