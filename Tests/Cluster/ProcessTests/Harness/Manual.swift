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
                let started = ContinuousClock.now
                try await runner.runPage(page, isReadme: name == "README.md")
                print("\(name): \(page.steps.count) commands in \(started.duration(to: .now).components.seconds) s")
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
            (try? FileManager.default.subpathsOfDirectory(atPath: project.appending(path: directory).path)) ?? [
                "Apus.md"
            ]
        return ["README.md"] + files.filter { $0.hasSuffix(".md") }.sorted().map { "\(directory)/\($0)" }
    }()

    /// Returns the text of the page with this file name, without its extension.
    static func page(_ name: String) throws -> String {
        guard let path = pages.first(where: { $0.hasSuffix("/\(name).md") }) else {
            throw HarnessError("the manual has no page \(name)")
        }
        return try text(of: path)
    }

    static func text(of path: String) throws -> String {
        try String(contentsOf: project.appending(path: path), encoding: .utf8)
    }
}
