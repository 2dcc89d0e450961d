import Foundation
import Testing

extension ProcessTests {
    @Suite struct ReadmeCommands {
        @Test func workAsPrinted() async throws { try await runCommands(of: ["README.md"]) }
    }

    @Suite struct DocumentedCommands {
        /// `APUS_TEST_PAGES=Tasks,Queues` runs only those pages.
        @Test func workAsPrinted() async throws {
            let selected = ProcessInfo.processInfo.environment["APUS_TEST_PAGES"]?.split(separator: ",")
            let pages = Manual.pages.filter { page in
                page != "README.md" && (selected?.contains { page.hasSuffix("/\($0).md") } ?? true)
            }
            try #require(!pages.isEmpty, "APUS_TEST_PAGES names no page of the manual")
            try await runCommands(of: pages)
        }
    }
}

/// Runs the commands of the pages in their order, on one cluster.
private func runCommands(of pages: [String]) async throws {
    let supervisor = try Supervisor()
    do {
        var reader = try ManualReader(project: Manual.project, supervisor: supervisor)
        for name in pages {
            do {
                let page = try ManualPage(Manual.text(of: name))
                for omission in page.omissions { print("not run: \(name), \(omission)") }
                try await reader.follow(page)
            } catch {
                // The next page starts by repairing the cluster with `up`.
                Issue.record("\(name), \(error)")
            }
        }
    } catch {
        try await supervisor.end()
        throw error
    }
    try await supervisor.end()
}

/// The README and the pages of the manual, by their paths below the project's folder.
enum Manual {
    static let project = URL(filePath: #filePath).deletingLastPathComponent().deletingLastPathComponent()
        .deletingLastPathComponent()
    private static let folder = "Sources/Apus/Documentation.docc"

    static let pages: [String] = {
        // Without the folder its first page is missing, and its test says so.
        let files =
            (try? FileManager.default.contentsOfDirectory(atPath: project.appending(path: folder).path)) ?? ["Apus.md"]
        return ["README.md"] + files.filter { $0.hasSuffix(".md") }.sorted().map { "\(folder)/\($0)" }
    }()

    static func text(of path: String) throws -> String {
        try String(contentsOf: project.appending(path: path), encoding: .utf8)
    }
}
