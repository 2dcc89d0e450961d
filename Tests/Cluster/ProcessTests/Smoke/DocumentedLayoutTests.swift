import Foundation
import Testing

extension ProcessTests {
    /// Checks the links, page lists and benchmark numbers of the README and the manual.
    @Suite struct DocumentedLayout {
        @Test(arguments: Manual.pages) func linksResolveToFilesAndHeadings(_ name: String) throws {
            let page = Manual.project.appending(path: name)
            for match in try prose(of: page).matches(of: /\]\(([^):#]*)(?:#([^)]*))?\)/) {
                let (link, file, heading) = match.output
                let target = file.isEmpty ? page : page.deletingLastPathComponent().appending(path: String(file))
                guard FileManager.default.fileExists(atPath: target.path) else {
                    Issue.record("\(name): no file matches \(link)")
                    continue
                }
                guard let heading else { continue }
                guard let anchor = try anchors(of: target).first(where: { $0.lowercased() == heading }) else {
                    Issue.record("\(name): no heading matches \(link)")
                    continue
                }
                // DocC's anchors are case-sensitive, and `scripts/manual` capitalizes only the first letter.
                let isConvertible = anchor == heading.prefix(1).uppercased() + heading.dropFirst()
                #expect(isConvertible || name == "README.md", "\(name): DocC cannot resolve \(link) to \(anchor)")
            }
        }

        /// DocC finds a page by its file name alone.
        @Test func indexListsEveryPageOnceAndNamesAreUnique() throws {
            let index = "Sources/Apus/Documentation.docc/Apus.md"
            let topics = try #require(try Manual.text(of: index).split(separator: "\n## Topics\n").last)
            let listed = ["Apus.md"] + topics.matches(of: /(\w+\.md)\)/).map { String($0.output.1) }
            #expect(listed.sorted() == Manual.pages.dropFirst().map { URL(filePath: $0).lastPathComponent }.sorted())
            #expect(Set(listed).count == listed.count)
        }

        @Test(arguments: Manual.pages) func examplesNameTestsThatReadTheirPage(_ name: String) throws {
            let page = URL(filePath: name).deletingPathExtension().lastPathComponent
            for match in try Manual.text(of: name).matches(of: /<!-- tested by: (.+) -->/) {
                let isRead = try Manual.text(of: String(match.output.1)).contains("\"\(page)")
                #expect(isRead, "\(match.output.1) does not read \(name)")
            }
        }

        /// Messages, alert rules and comments refer to pages by name.
        @Test func pagesNamedOutsideTheManualExist() throws {
            let pattern = try NSRegularExpression(pattern: #"[\w./]*\b[A-Z]\w+\.md\b"#)
            var count = 0
            for directory in ["Sources", "scripts"] {
                for path in try FileManager.default.subpathsOfDirectory(atPath: Manual.project.path + "/\(directory)")
                where !path.hasSuffix(".md") && !path.contains(".build/") && !path.contains("node_modules/") {
                    guard
                        let data = FileManager.default.contents(atPath: Manual.project.path + "/\(directory)/\(path)"),
                        data.range(of: Data(".md".utf8)) != nil, let text = String(data: data, encoding: .utf8)
                    else { continue }
                    let units = NSString(string: text)
                    for match in pattern.matches(in: text, range: NSRange(location: 0, length: units.length)) {
                        let name = units.substring(with: match.range).replacing(/^.*\.\.\//, with: "")
                        count += 1
                        #expect(Manual.pages.contains { ("/" + $0).hasSuffix("/" + name) }, "\(path) names \(name)")
                    }
                }
            }
            #expect(count > 5)
        }

        @Test func readmeBenchmarkNumbersAppearInBenchmarksPage() throws {
            func numbers(in text: some StringProtocol) -> Set<String> {
                Set(String(text).matches(of: /\d+(?:[.,]\d+)?/).map { String($0.output) })
            }
            let paragraphs = try Manual.text(of: "README.md").split(separator: "\n\n")
            let shown = numbers(in: try #require(paragraphs.first { $0.hasPrefix("| Measurement | Result |") }))
            let measured = numbers(in: try Manual.page("Benchmarks"))
            #expect(!shown.isEmpty)
            #expect(shown.subtracting(measured).isEmpty)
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

        /// A renamed or deleted type, function or file must not remain in the pages that guide contributors.
        @Test(arguments: ["CodeTour", "Protocol", "Development"]) func namedCodeExists(_ page: String) throws {
            let text = try prose(
                of: Manual.project.appending(path: "Sources/Apus/Documentation.docc/Internals/\(page).md"))
            let names = text.matches(of: /`([A-Z]+[a-z][\w+.]*)`/).map { String($0.output.1) }
            #expect(names.count > 20)
            let known = try Self.namesInSource.get()
            for name in names where !known.contains(name) {
                let missing = name.split(separator: ".").filter { !known.contains(String($0)) }
                #expect(missing.isEmpty && !name.hasSuffix(".swift"), "\(page).md names \(name)")
            }
        }

        /// The names of all files and directories, and the name in every Swift declaration.
        private static let namesInSource = Result {
            let declaration = try NSRegularExpression(
                pattern: #"\b(?:struct|class|actor|enum|protocol|func|let|var|case) (\w+)"#)
            var names: Set<String> = ["Package.swift", "ApusNodeCore"]
            for directory in ["Sources", "Tests"] {
                names.insert(directory)
                for path in try FileManager.default.subpathsOfDirectory(atPath: Manual.project.path + "/\(directory)") {
                    names.insert(URL(filePath: path).lastPathComponent)
                    guard path.hasSuffix(".swift") || path.hasSuffix(".patch") else { continue }
                    let text = try Manual.text(of: "\(directory)/\(path)")
                    let units = NSString(string: text)
                    let matches = declaration.matches(in: text, range: NSRange(location: 0, length: units.length))
                    names.formUnion(matches.map { units.substring(with: $0.range(at: 1)) })
                }
            }
            return names
        }

        /// Returns the page without its code blocks, in which comments would look like headings.
        private func prose(of page: URL) throws -> String {
            let parts = try String(contentsOf: page, encoding: .utf8).components(separatedBy: "\n```")
            return stride(from: 0, to: parts.count, by: 2).map { parts[$0] }.joined()
        }

        /// Returns the anchors of the headings of a page. GitHub uses them in lowercase.
        private func anchors(of page: URL) throws -> [String] {
            try prose(of: page).matches(of: /(?m)^#+ (.+)$/).map { match in
                match.output.1.replacing(" ", with: "-").filter { $0.isLetter || $0.isNumber || $0 == "-" }
            }
        }
    }
}
