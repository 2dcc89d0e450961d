package import Foundation

/// An error response from a node (RFC 9457), for a whole request or for one task of a batch.
package struct ProblemDetails: Decodable, Sendable {
    fileprivate struct FieldError: Decodable {
        var pointer: String
        var detail: String
    }
    private var type: String?
    private var status: Int?
    private var detail: String
    private var errors: [FieldError]?

    /// Converts an error response to `Unavailable` if a retry may succeed, and to `Refused` otherwise.
    package static func makeError(httpStatus status: Int, responseBody response: Data) -> any Error {
        // Dropped: the decoding error, because the error returned below reports the HTTP status.
        if let problem = try? JSONDecoder().decode(ProblemDetails.self, from: response) {
            return makeError(httpStatus: status, message: problem.text, isTransient: problem.isKeyPending)
        }
        // Nodes always respond with JSON, so this body did not come from a node. It may be an error page that a proxy
        // returns while the node restarts, in which case a retry may succeed.
        return makeError(
            httpStatus: status, message: "unexpected response with HTTP status \(status)",
            isTransient: !response.isEmpty && status != 413)
    }

    /// The error for one task of a batch: `Unavailable` or `Refused`.
    var error: any Error { Self.makeError(httpStatus: status ?? 500, message: text, isTransient: isKeyPending) }

    private static func makeError(httpStatus status: Int, message text: String, isTransient: Bool) -> any Error {
        guard isTransient || status >= 500 || [408, 421, 429].contains(status) else {
            return Refused(status: status, detail: text)
        }
        return Unavailable(reason: text)
    }

    /// True if an earlier request with the same idempotency key is still in progress, so a retry will get its result.
    private var isKeyPending: Bool { type?.hasSuffix("#key-pending") == true }

    private var text: String {
        let errors = (errors ?? []).map { "\($0.pointer): \($0.detail)" }.joined(separator: "; ")
        return errors.isEmpty ? detail : "\(detail) (\(errors))"
    }
}
