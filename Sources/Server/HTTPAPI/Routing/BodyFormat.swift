import ApusWebServer
import HTTPTypes

/// The format of a request body, according to its `Content-Type` header.
enum BodyFormat: Hashable {
    case json
    case ndjson
    /// The request has no `Content-Type`, so the body is assumed to be JSON.
    case unspecified

    /// Returns the body's format, or throws a 415 problem unless the body is JSON in UTF-8.
    ///
    /// The check is strict, because any web page can send form content types to any address, and could otherwise submit
    /// tasks.
    static func validate(_ headers: HTTPFields, allowsNDJSON: Bool) throws(Problem) -> BodyFormat {
        if let coding = headers[.contentEncoding], coding.lowercased() != "identity" {
            throw unsupportedMediaProblem(
                "Content-Encoding \(quoted(coding))", allowsNDJSON, fix: "an uncompressed body")
        }
        guard let field = headers[.contentType] else { return .unspecified }
        // This fast path covers nearly all requests, and avoids the string allocations below.
        if field == "application/json" { return .json }
        let parts = field.split(separator: ";").map { $0.filter { $0 != " " && $0 != "\t" && $0 != "\"" }.lowercased() }
        for charset in parts.dropFirst() where charset.hasPrefix("charset=") {
            guard ["charset=utf-8", "charset=utf8", "charset=us-ascii"].contains(charset) else {
                throw unsupportedMediaProblem("the charset in \(quoted(field))", allowsNDJSON, fix: "a UTF-8 body")
            }
        }
        switch parts.first ?? "" {
        case let type where type == "application/json" || type.hasPrefix("application/") && type.hasSuffix("+json"):
            return .json
        case "application/x-ndjson", "application/ndjson", "application/jsonl":
            guard allowsNDJSON else { fallthrough }
            return .ndjson
        default: throw unsupportedMediaProblem("Content-Type \(quoted(field))", allowsNDJSON)
        }
    }

    private static func unsupportedMediaProblem(_ subject: String, _ allowsNDJSON: Bool, fix: String = "the body")
        -> Problem
    {
        let accepted = allowsNDJSON ? "application/json, application/x-ndjson" : "application/json"
        let choices = accepted.replacing(", ", with: " or ")
        return Problem(
            .unsupportedMediaType, "\(subject) is not supported; send \(fix) with Content-Type: \(choices)",
            headers: [.accept: accepted])
    }
}
