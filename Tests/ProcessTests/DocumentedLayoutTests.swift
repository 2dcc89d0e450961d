import Foundation
import Testing

extension ProcessTests {
    /// Checks the links, page lists, benchmark numbers and length of the README and the manual.
    @Suite struct DocumentedLayout {
        @Test(arguments: Manual.pages) func linksResolveToFilesAndHeadings(_ name: String) throws {
            let page = Manual.project.appending(path: name)
            for match in try prose(of: page).matches(of: /\]\(([^):#]*)(?:#([^)]*))?\)/) {
                let (link, file, heading) = match.output
                let target = file.isEmpty ? page : page.deletingLastPathComponent().appending(path: String(file))
                guard FileManager.default.fileExists(atPath: target.path) else {
                    Issue.record("\(name): there is no file for \(link)")
                    continue
                }
                guard let heading else { continue }
                let hasHeading = try anchors(of: target).contains(String(heading))
                #expect(hasHeading, "\(name): there is no heading for \(link)")
            }
        }

        @Test func readmeAndManualIndexListAllPagesInSameOrder() throws {
            func pages(in name: String, below heading: String) throws -> [String] {
                let list = try #require(try Manual.text(of: name).split(separator: heading).last)
                return list.matches(of: /(\w+\.md)\)/).map { String($0.output.1) }
            }
            let order =
                try ["Apus.md"] + pages(in: "Sources/Apus/Documentation.docc/Apus.md", below: "\n## Topics\n")
            #expect(try pages(in: "README.md", below: "\n## Documentation\n") == order)
            #expect(order.sorted() == Manual.pages.dropFirst().map { URL(filePath: $0).lastPathComponent })
        }

        @Test func readmeBenchmarkNumbersAppearInBenchmarksPage() throws {
            func numbers(in text: some StringProtocol) -> Set<String> {
                Set(String(text).matches(of: /\d+[.,]\d+/).map { String($0.output) })
            }
            let paragraphs = try Manual.text(of: "README.md").split(separator: "\n\n")
            let shown = numbers(in: try #require(paragraphs.first { $0.hasPrefix("| Measurement | Result |") }))
            let measured = numbers(in: try Manual.text(of: "Sources/Apus/Documentation.docc/Benchmarks.md"))
            #expect(!shown.isEmpty)
            #expect(shown.subtracting(measured).isEmpty)
        }

        @Test func theManualStaysWithinItsWordLimit() throws {
            let words = try Manual.pages.dropFirst().flatMap {
                try Manual.text(of: $0).split(whereSeparator: \.isWhitespace)
            }
            let count = words.count
            #expect(count <= 45_000)
        }

        /// Readers search for these terms, and conclude that a feature is missing if no heading contains them.
        @Test(arguments: [
            "authentication", "security", "architecture", "autoscaling", "deduplication", "failover",
            "high availability",
            "monitoring", "retention", "graceful shutdown", "pub/sub", "quorum", "license", "cron", "rate limit",
            "webhook",
            "exactly once", "kubernetes", "django", "upgrade",
        ])
        func commonSearchTermAppearsInHeading(_ term: String) throws {
            let lines = try Manual.pages.dropFirst().flatMap {
                try prose(of: Manual.project.appending(path: $0)).split(separator: "\n")
            }
            let isFound = lines.contains { $0.hasPrefix("#") && $0.lowercased().contains(term) }
            #expect(isFound)
        }

        /// Returns the page without its code blocks, in which comments would look like headings.
        private func prose(of page: URL) throws -> String {
            let parts = try String(contentsOf: page, encoding: .utf8).components(separatedBy: "\n```")
            return stride(from: 0, to: parts.count, by: 2).map { parts[$0] }.joined()
        }

        /// Returns the anchors that GitHub generates for the headings of a page.
        private func anchors(of page: URL) throws -> [String] {
            try prose(of: page).matches(of: /(?m)^#+ (.+)$/).map { match in
                match.output.1.lowercased().replacing(" ", with: "-").filter { $0.isLetter || $0.isNumber || $0 == "-" }
            }
        }
    }
}
