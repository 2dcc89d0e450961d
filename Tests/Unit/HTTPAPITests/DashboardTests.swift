import Foundation
import Testing

@testable import ApusHTTPAPI

/// Tests the dashboard files that are embedded in the binary.
@Suite struct DashboardTests {
    private static let directory = URL(fileURLWithPath: #filePath).deletingLastPathComponent()
        .deletingLastPathComponent()
        .deletingLastPathComponent().deletingLastPathComponent().appendingPathComponent("Sources/Server/Dashboard/page")
    private static let files = Result { try FileManager.default.contentsOfDirectory(atPath: directory.path).sorted() }

    private let api = RouteHarness()

    @Test func binaryEmbedsEveryDashboardFile() async throws {
        let names = try Self.files.get()
        #expect(DashboardFile.all.keys.sorted() == names, "dashboard.c lists what is in the program")
        for name in names {
            let response = try await api(.get, "/assets/\(name)")
            #expect(response.body == Array(try Data(contentsOf: Self.directory.appendingPathComponent(name))))
            #expect(response.headers[.contentType] != "application/octet-stream", "\(name)")
            let tag = try #require(response.headers[.eTag])
            let again = try await api(.get, "/assets/\(name)", headers: [.ifNoneMatch: tag])
            #expect(again.status == 304 && again.body.isEmpty)
        }
        #expect(try await api(.get, "/assets/none.js").problem().status == 404)
    }

    /// The budget applies to the bytes that a browser downloads, so comments and formatting cost little.
    @Test func compressedSizeIsWithinBudget() {
        let sizes: [Int] = DashboardFile.all.values.map { (DashboardFile.gzipped[$0.name] ?? $0.bytes).count }
        #expect(sizes.reduce(0, +) <= 125_000)
    }

    @Test func gzipFollowsAcceptEncoding() async throws {
        let accepting = ["gzip", "br, GZIP;q=0.5", "*", "x-gzip", "identity;q=0.1, gzip ; q=0.2"]
        let rejecting = [
            "", "br", "identity", "gzip;q=0", "gzip; q=0.000, *", "*;q=0", "gzip;q=0.5, identity", "gzip;q=x",
        ]
        for value in accepting + rejecting {
            let response = try await api(.get, "/assets/app.js", headers: [.acceptEncoding: value])
            let isCompressed = accepting.contains(value)
            #expect((response.headers[.contentEncoding] == "gzip") == isCompressed, "\(value)")
            #expect(response.body.starts(with: [0x1f, 0x8b]) == isCompressed, "\(value)")
            #expect(response.headers[.vary] == "Accept-Encoding")
        }
    }

    @Test func eachEncodingHasItsOwnEntityTag() async throws {
        let plain = try await api(.get, "/")
        let compressed = try await api(.get, "/", headers: [.acceptEncoding: "gzip"])
        let plainTag = try #require(plain.headers[.eTag])
        let gzipTag = try #require(compressed.headers[.eTag])
        let cached = try await api(.get, "/", headers: [.acceptEncoding: "gzip", .ifNoneMatch: gzipTag])
        #expect(cached.status == 304 && cached.headers[.vary] == "Accept-Encoding")
        let otherEncoding = try await api(.get, "/", headers: [.acceptEncoding: "gzip", .ifNoneMatch: plainTag])
        #expect(otherEncoding.status == 200)
    }

    /// User-supplied content must enter the page only as text, and the page must send requests only to cluster members.
    @Test func dashboardUsesNoUnsafeDOMAPIsOrExternalResources() throws {
        let forbidden = [
            "innerHTML", "outerHTML", "insertAdjacentHTML", "document.write", "eval(", "new Function", "srcdoc",
            "javascript:",
        ]
        for (name, file) in DashboardFile.all {
            let text = String(decoding: file.bytes, as: UTF8.self)
            for word in forbidden { #expect(!text.contains(word), "\(name) has \(word)") }
            #expect(!text.contains("https://") && !text.contains("//cdn"), "\(name)")
        }
    }

    @Test func contentSecurityPolicyAllowsOnlyClusterMembers() async throws {
        let page = try await api(.get, "/")
        let policy = try #require(page.headers[.contentSecurityPolicy])
        #expect(
            policy.contains(" http://127.0.0.1:8001 ws://127.0.0.1:8001 http://127.0.0.1:8002 ws://127.0.0.1:8002;"))
        #expect(policy.contains("default-src 'none'") && !policy.contains("unsafe"))
    }
}
