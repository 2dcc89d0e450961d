import HTTPTypes

/// The format of a request body, according to its `Content-Type` header.
enum BodyFormat: Hashable {
    case json
    case ndjson
    /// The request has no `Content-Type`, so the body is assumed to be JSON.
    case unspecified

    /// Returns the body's format. Throws a 415 problem unless the body is uncompressed UTF-8 JSON, or NDJSON if
    /// `allowsNDJSON` is true.
    ///
    /// Form content types are rejected, because browsers let any web page send them to any address. A malicious page
    /// could otherwise submit tasks.
    static func validate(_ headers: HTTPFields, allowsNDJSON: Bool) throws(Problem) -> BodyFormat {
        if let coding = headers[.contentEncoding], coding.lowercased() != "identity" {
            throw unsupportedMediaProblem(
                about: "Content-Encoding \(quoted(coding))", allowsNDJSON: allowsNDJSON,
                suggestedBody: "an uncompressed body")
        }
        guard let field = headers[.contentType] else { return .unspecified }
        // This fast path covers nearly all requests, and avoids the string allocations below.
        if field == "application/json" { return .json }
        let parts = field.split(separator: ";").map { $0.filter { $0 != " " && $0 != "\t" && $0 != "\"" }.lowercased() }
        for charset in parts.dropFirst() where charset.hasPrefix("charset=") {
            guard ["charset=utf-8", "charset=utf8", "charset=us-ascii"].contains(charset) else {
                throw unsupportedMediaProblem(
                    about: "the charset in \(quoted(field))", allowsNDJSON: allowsNDJSON, suggestedBody: "a UTF-8 body")
            }
        }
        switch parts.first ?? "" {
        case let type where type == "application/json" || type.hasPrefix("application/") && type.hasSuffix("+json"):
            return .json
        case "application/x-ndjson", "application/ndjson", "application/jsonl":
            guard allowsNDJSON else { fallthrough }
            return .ndjson
        default: throw unsupportedMediaProblem(about: "Content-Type \(quoted(field))", allowsNDJSON: allowsNDJSON)
        }
    }

    private static func unsupportedMediaProblem(
        about subject: String, allowsNDJSON: Bool, suggestedBody: String = "the body"
    )
        -> Problem
    {
        let accepted = allowsNDJSON ? "application/json, application/x-ndjson" : "application/json"
        let choices = accepted.replacing(", ", with: " or ")
        return Problem(
            .unsupportedMediaType, "\(subject) is not supported; send \(suggestedBody) with Content-Type: \(choices)",
            headers: [.accept: accepted])
    }
}
