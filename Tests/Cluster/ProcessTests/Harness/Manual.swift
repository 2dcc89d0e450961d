import Foundation
import Testing

/// Runs the commands of each page in order, on a single cluster.
func runCommands(of pages: [String]) async throws {
    let supervisor = try Supervisor()
    do {
        var runner = try ManualRunner(project: Manual.project, supervisor: supervisor)
        for name in pages {
            do {
                let page = try ManualPage(Manual.text(of: name))
                for omission in page.omissions { print("not run: \(name), \(omission)") }
                try await runner.runPage(page)
            } catch {
                // The next page starts by repairing the cluster with `up`.
                Issue.record("\(name), \(error)")
            }
        }
    } catch {
        try await supervisor.tearDown()
        throw error
    }
    try await supervisor.tearDown()
}

/// The README and the manual pages, identified by their paths relative to the project root.
enum Manual {
    static let project = URL(filePath: #filePath).deletingLastPathComponent().deletingLastPathComponent()
        .deletingLastPathComponent()
        .deletingLastPathComponent().deletingLastPathComponent()
    private static let directory = "Sources/Apus/Documentation.docc"

    static let pages: [String] = {
        // If the directory is missing, list its first page anyway so that the tests fail instead of passing vacuously.
        let files =
            (try? FileManager.default.contentsOfDirectory(atPath: project.appending(path: directory).path)) ?? [
                "Apus.md"
            ]
        return ["README.md"] + files.filter { $0.hasSuffix(".md") }.sorted().map { "\(directory)/\($0)" }
    }()

    static func text(of path: String) throws -> String {
        try String(contentsOf: project.appending(path: path), encoding: .utf8)
    }
}
