import ApusDigests
import ApusPrimitives
import ApusWebServer
import HTTPTypes

/// The `Authorization` header of AWS Signature Version 4:
///
///     AWS4-HMAC-SHA256 Credential=ID/DATE/REGION/sqs/aws4_request, SignedHeaders=host;x-amz-date, Signature=HEX
///
/// A header in another form yields an empty access key ID, which is accepted only where no key is required.
struct RequestSignature {
    private static let algorithm = "AWS4-HMAC-SHA256"

    private(set) var accessKeyID = ""
    /// The date, region, service and terminator.
    private var scope: [String] = []
    private var signedHeaders = ""
    private var signature = ""

    var region: String {
        scope.count == 4 && scope[1].utf8.count <= Limits.nameBytes && scope[1].isSQSIdentifier ? scope[1] : "us-east-1"
    }

    init(of request: Request) throws(SQSError) {
        guard let header = request.headers[.authorization] else {
            throw SQSError(
                "MissingAuthenticationToken", status: .forbidden,
                "The request must be signed. If the cluster requires no tokens, any access key will do.")
        }
        guard header.utf8.starts(with: Self.algorithm.utf8) else { return }
        for part in Array(header.utf8).split(whereSeparator: { $0 == UInt8(ascii: " ") || $0 == UInt8(ascii: ",") }) {
            if part.starts(with: "Credential=".utf8) {
                let components = part.dropFirst(11).split(separator: UInt8(ascii: "/")).map {
                    String(decoding: $0, as: UTF8.self)
                }
                (accessKeyID, scope) = (components.first ?? "", Array(components.dropFirst()))
            } else if part.starts(with: "SignedHeaders=".utf8) {
                signedHeaders = String(decoding: part.dropFirst(14), as: UTF8.self)
            } else if part.starts(with: "Signature=".utf8) {
                signature = String(decoding: part.dropFirst(10), as: UTF8.self)
            }
        }
    }

    func verify(_ request: Request, secret: String, at now: Timestamp) throws(SQSError) {
        let names = Self.split(signedHeaders, at: ";")
        // An unsigned X-Amz-Target would let an eavesdropper replay a request as a different action.
        let required = ["host", "x-amz-date"] + (request.headers[.amzTarget] == nil ? [] : ["x-amz-target"])
        guard scope.count == 4, scope[2] == "sqs", scope[3] == "aws4_request", required.allSatisfy(names.contains),
            let date = request.headers[.amzDate], date.utf8.prefix(8).elementsEqual(scope[0].utf8),
            let time = Self.timestamp(of: date)
        else {
            throw SQSError(
                "IncompleteSignature", status: .forbidden,
                "The signature must be for the service sqs, and cover the headers \(required.joined(separator: ", ")).")
        }
        guard max(time, now) - min(time, now) <= Limits.signatureClockSkew else {
            throw Self.mismatch(
                "Signature expired: \(date) is more than 15 minutes from the node's time, \(now.rfc3339).")
        }
        let digest = Self.hexDigest(of: Array(canonicalForm(of: request, headerNames: names).utf8))
        let signed = "\(Self.algorithm)\n\(date)\n\(scope.joined(separator: "/"))\n\(digest)"
        var key = Array(("AWS4" + secret).utf8)
        for part in scope + [signed] { key = SHA256.authenticationCode(of: Array(part.utf8), key: key) }
        guard ConstantTime.areEqual(Array(Hex.encode(key[...]).utf8), Array(signature.utf8)) else {
            throw Self.mismatch(
                "The signature does not match. Check the secret access key, and that no proxy changes the Host header.")
        }
    }

    private func canonicalForm(of request: Request, headerNames: [String]) -> String {
        let path = request.head.path.utf8.split(separator: UInt8(ascii: "/"), omittingEmptySubsequences: false).map {
            Substring($0).urlEscaped
        }.joined(separator: "/")
        let query = Self.split(String(request.head.query ?? ""), at: "&").indexSorted().joined(separator: "&")
        var text = "POST\n\(path)\n\(query)\n"
        for name in headerNames {
            let values = HTTPField.Name(name).map { request.headers[values: $0] } ?? []
            text +=
                name + ":" + values.map { Self.split($0, at: " ").joined(separator: " ") }.joined(separator: ",") + "\n"
        }
        return text + "\n\(signedHeaders)\n\(Self.hexDigest(of: request.body))"
    }

    /// Parses a time such as `20260131T235959Z`.
    private static func timestamp(of date: String) -> Timestamp? {
        var text = Array(date.utf8)
        guard text.count == 16 else { return nil }
        for (index, separator) in [(13, ":"), (11, ":"), (6, "-"), (4, "-")] {
            text.insert(contentsOf: separator.utf8, at: index)
        }
        return Timestamp(rfc3339: String(decoding: text, as: UTF8.self))
    }

    private static func split(_ text: String, at separator: Unicode.Scalar) -> [String] {
        text.utf8.split(separator: UInt8(ascii: separator)).map { String(Substring($0)) }
    }

    private static func hexDigest(of bytes: [UInt8]) -> String { Hex.encode(SHA256.digest(of: bytes)[...]) }

    private static func mismatch(_ message: String) -> SQSError {
        SQSError("SignatureDoesNotMatch", status: .forbidden, message)
    }
}

extension Limits {
    /// How far a request's time may be from the node's. It limits how long a captured request can be replayed.
    static let signatureClockSkew = Duration.seconds(900)
}
