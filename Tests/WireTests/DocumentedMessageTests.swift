import ApusWire
import Foundation
import Testing

/// The manual's tables of messages between nodes.
@Suite struct DocumentedMessages {
    @Test func areThoseThatThereAre() throws {
        let project = URL(filePath: #filePath).deletingLastPathComponent().appending(path: "../..").standardized
        let rules = try String(
            contentsOf: project.appending(path: "Sources/Apus/Documentation.docc/Protocol.md"), encoding: .utf8)
        let section = try #require(rules.split(separator: "\n## ").first { $0.hasPrefix("Messages") })
        let documented = section.matches(of: /(?m)^\| `(\w+)` \|/).map { String($0.output.1) }
        #expect(documented.sorted() == MessageTag.allCases.map { "\($0)" }.sorted())
    }
}
