import ApusDashboard
import ApusDigests
import ApusPrimitives
import ApusWebServer
import HTTPTypes

/// A dashboard file that is embedded in the binary.
struct DashboardFile: Sendable {
    let name: String
    let bytes: [UInt8]
    /// A digest of `bytes`, from which the file's `ETag` header is derived.
    let digest: String

    static let all: [String: DashboardFile] = {
        var files: [String: DashboardFile] = [:]
        var index = 0
        while let file = dashboard_file_at(index)?.pointee {
            let bytes = Array(UnsafeBufferPointer(start: file.bytes, count: file.length))
            let digest = SHA256.digest(of: bytes).prefix(12).map { String($0, radix: 16) }.joined(separator: ".")
            let name = String(cString: file.name)
            files[name] = DashboardFile(name: name, bytes: bytes, digest: digest)
            index += 1
        }
        return files
    }()

    /// The gzip encoding of each file, computed on first use. A file that gzip would enlarge has no entry.
    static let gzipped: [String: [UInt8]] = all.compactMapValues { file -> [UInt8]? in
        let capacity = file.bytes.count
        var output = [UInt8](repeating: 0, count: capacity)
        let length = dashboard_gzip(file.bytes, file.bytes.count, &output, capacity)
        return length > 0 ? Array(output.prefix(length)) : nil
    }

    /// Returns whether an `Accept-Encoding` header allows gzip and does not prefer the identity encoding (RFC 9110,
    /// section 12.5.3).
    static func clientPrefersGzip(acceptEncoding: String?) -> Bool {
        var gzip: Double?
        var identity: Double?
        var wildcard: Double?
        for entry in (acceptEncoding ?? "").lowercased().filter({ !$0.isWhitespace }).split(separator: ",") {
            let parts = entry.split(separator: ";")
            let weight: Double = parts.first { $0.hasPrefix("q=") }.map { Double($0.dropFirst(2)) ?? 0 } ?? 1
            switch parts.first {
            case "gzip", "x-gzip": gzip = weight
            case "identity": identity = weight
            case "*": wildcard = weight
            default: break
            }
        }
        let gzipWeight: Double = gzip ?? wildcard ?? 0
        let identityWeight: Double = identity ?? wildcard ?? 0
        return gzipWeight > 0 && gzipWeight >= identityWeight
    }

    var mediaType: String {
        switch name.split(separator: ".").last {
        case "html": "text/html; charset=utf-8"
        case "css": "text/css; charset=utf-8"
        case "js": "text/javascript; charset=utf-8"
        case "svg": "image/svg+xml"
        default: "application/octet-stream"
        }
    }
}

extension API {
    /// Handles `GET /`.
    func handleGetDashboard(_ request: APIRequest) async throws -> Response {
        var response = try dashboardFileResponse(fileName: "index.html", for: request)
        response.headers[.contentSecurityPolicy] = contentSecurityPolicy(
            allowing: await service.monitoring.memberHTTPAddresses())
        return response
    }

    /// Handles `GET /assets/{file}`.
    func handleGetAsset(_ request: APIRequest) async throws -> Response {
        try dashboardFileResponse(fileName: request.pathParameter, for: request)
    }

    private func dashboardFileResponse(fileName name: String, for request: APIRequest) throws(Problem) -> Response {
        guard let file = DashboardFile.all[name] else {
            throw Problem(.notFound, "the dashboard has no file named \(quoted(name))")
        }
        let gzipped =
            DashboardFile.clientPrefersGzip(acceptEncoding: request.headers[.acceptEncoding])
            ? DashboardFile.gzipped[name] : nil
        // The gzip and uncompressed forms of a file have different bytes, so each form needs its own strong `ETag`.
        let tag = gzipped == nil ? "\"\(file.digest)\"" : "\"\(file.digest)-gzip\""
        // Browsers revalidate on every load, so a page never mixes files from two versions.
        var headers: HTTPFields = [
            .eTag: tag, .cacheControl: "no-cache", .vary: "Accept-Encoding", .xContentTypeOptions: "nosniff",
        ]
        let cachedTags = request.headers[.ifNoneMatch]?.split(separator: ",").map {
            $0.drop { $0 == " " || $0 == "W" || $0 == "/" }
        }
        if cachedTags?.contains(tag[...]) == true { return Response(status: .notModified, headers: headers) }
        headers[.contentType] = file.mediaType
        if gzipped != nil { headers[.contentEncoding] = "gzip" }
        return Response(status: .ok, headers: headers, body: gzipped ?? file.bytes)
    }

    /// Returns the dashboard's Content Security Policy. The page may connect only to the cluster's members and
    /// configured public origins. All members are allowed, so that the page can fail over to another node.
    private func contentSecurityPolicy(allowing members: [Address]) -> String {
        // List the WebSocket origins explicitly, including this node's own, because older browsers do not apply
        // `'self'` to WebSocket URLs.
        let origins =
            members.map { "\(isSecure ? "https" : "http")://\($0)" } + originGuard.publicOrigins.map(\.description)
        let connectSources = Set(origins.map { "\($0) ws\($0.dropFirst(4))" }).indexSorted().joined(separator: " ")
        return
            "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self' \(connectSources); "
            + "base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'"
    }
}
