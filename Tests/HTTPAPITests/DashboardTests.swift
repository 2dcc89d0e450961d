import Foundation
import Testing

@testable import ApusHTTPAPI

/// The dashboard, as it lies in the program.
@Suite struct DashboardTests {
    private static let folder = URL(fileURLWithPath: #filePath).deletingLastPathComponent().deletingLastPathComponent()
        .deletingLastPathComponent().appendingPathComponent("Sources/CDashboard/page")
    private static let files = Result { try FileManager.default.contentsOfDirectory(atPath: folder.path).sorted() }

    private let api = Routes()

    @Test func theProgramHasEveryFile() async throws {
        let names = try Self.files.get()
        #expect(PageFile.all.keys.sorted() == names, "dashboard.c lists what is in the program")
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

    @Test func itIsSmall() { #expect(PageFile.all.values.reduce(0) { $0 + $1.bytes.count } <= 200_000) }

    /// What users name and send gets into the page as text alone, and nothing is asked of anybody but the members.
    @Test func nothingOfItRunsWhatItIsGiven() throws {
        let forbidden = [
            "innerHTML", "outerHTML", "insertAdjacentHTML", "document.write", "eval(", "new Function", "srcdoc",
            "javascript:",
        ]
        for (name, file) in PageFile.all {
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
