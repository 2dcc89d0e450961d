import Foundation
import Testing

@testable import ApusHTTPAPI

/// The dashboard, as it lies in the program.
@Suite struct DashboardTests {
    private static let folder = URL(fileURLWithPath: #filePath).deletingLastPathComponent().deletingLastPathComponent()
        .deletingLastPathComponent().appendingPathComponent("Sources/Server/Dashboard/page")
    private static let files = Result { try FileManager.default.contentsOfDirectory(atPath: folder.path).sorted() }

    private let api = Routes()

    @Test func theProgramHasEveryFile() async throws {
        let names = try Self.files.get()
        #expect(DashboardFile.all.keys.sorted() == names, "dashboard.c lists what is in the program")
        for name in names {
            let answer = try await api(.get, "/assets/\(name)")
            #expect(answer.body == Array(try Data(contentsOf: Self.folder.appendingPathComponent(name))))
            #expect(answer.headers[.contentType] != "application/octet-stream", "\(name)")
            let tag = try #require(answer.headers[.eTag])
            let again = try await api(.get, "/assets/\(name)", headers: [.ifNoneMatch: tag])
            #expect(again.status == 304 && again.body.isEmpty)
        }
        #expect(try await api(.get, "/assets/none.js").problem().status == 404)
    }

    /// The budget applies to the bytes that a browser downloads, so comments and formatting cost little.
    @Test func compressedSizeIsWithinBudget() {
        let sizes: [Int] = DashboardFile.all.values.map { (DashboardFile.gzipped[$0.name] ?? $0.bytes).count }
        #expect(sizes.reduce(0, +) <= 120_000)
    }

    @Test func gzipFollowsAcceptEncoding() async throws {
        let accepting = ["gzip", "br, GZIP;q=0.5", "*", "x-gzip", "identity;q=0.1, gzip ; q=0.2"]
        let refusing = [
            "", "br", "identity", "gzip;q=0", "gzip; q=0.000, *", "*;q=0", "gzip;q=0.5, identity", "gzip;q=x",
        ]
        for value in accepting + refusing {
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

    /// What users name and send gets into the page as text alone, and nothing is asked of anybody but the members.
    @Test func nothingOfItRunsWhatItIsGiven() throws {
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

    @Test func itMaySpeakWithMembersAlone() async throws {
        let page = try await api(.get, "/")
        let policy = try #require(page.headers[.contentSecurityPolicy])
        #expect(
            policy.contains(" http://127.0.0.1:8001 ws://127.0.0.1:8001 http://127.0.0.1:8002 ws://127.0.0.1:8002;"))
        #expect(policy.contains("default-src 'none'") && !policy.contains("unsafe"))
    }
}
