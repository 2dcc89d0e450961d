import ApusAPIModel
import ApusCDashboard
import ApusDigests
import ApusPrimitives
import ApusWebServer
import HTTPTypes

/// The files of the dashboard, which lie in the program.
struct PageFile: Sendable {
    let name: String
    let bytes: [UInt8]
    /// A name for this very content.
    let tag: String

    static let all: [String: PageFile] = {
        var files: [String: PageFile] = [:]
        var place = 0
        while let file = dashboard_file_at(place)?.pointee {
            let bytes = Array(UnsafeBufferPointer(start: file.bytes, count: file.length))
            let digest = SHA256.digest(of: bytes).prefix(12).map { String($0, radix: 16) }.joined(separator: ".")
            let name = String(cString: file.name)
            files[name] = PageFile(name: name, bytes: bytes, tag: "\"\(digest)\"")
            place += 1
        }
        return files
    }()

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
    /// `GET /`
    func dashboard(_ request: APIRequest) async throws -> Response {
        var response = try pageFile("index.html", request)
        response.headers[.contentSecurityPolicy] = policy(await service.clientAddresses())
        return response
    }

    /// `GET /assets/{file}`
    func asset(_ request: APIRequest) async throws -> Response { try pageFile(request.parameter, request) }

    private func pageFile(_ name: String, _ request: APIRequest) throws(Problem) -> Response {
        guard let file = PageFile.all[name] else { throw Problem(.notFound, "the dashboard has no \(quoted(name))") }
        // A page that asks each time never mixes files of two versions.
        var headers: HTTPFields = [.eTag: file.tag, .cacheControl: "no-cache", .xContentTypeOptions: "nosniff"]
        let known = request.headers[.ifNoneMatch]?.split(separator: ",").map {
            $0.drop { $0 == " " || $0 == "W" || $0 == "/" }
        }
        if known?.contains(file.tag[...]) == true { return Response(status: .notModified, headers: headers) }
        headers[.contentType] = file.mediaType
        return Response(status: .ok, headers: headers, body: file.bytes)
    }

    /// The page speaks with members alone, and goes on at another one when its own is gone.
    private func policy(_ members: [Address]) -> String {
        // `'self'` covers the scheme of WebSockets in newer browsers only, so the page's own node is among the members.
        let origins = members.map { "\(isSecure ? "https" : "http")://\($0)" } + pages.sites.map(\.description)
        let places = Set(origins.map { "\($0) ws\($0.dropFirst(4))" }).sorted().joined(separator: " ")
        return "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self' \(places); "
            + "base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'"
    }
}
