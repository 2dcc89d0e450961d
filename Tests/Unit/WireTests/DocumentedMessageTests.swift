import ApusWire
import Foundation
import Testing

/// The protocol specification refers to the comments of `MessageTag` as the list of messages between nodes.
@Suite struct DocumentedMessageTests {
    @Test func everyTagDocumentsItsSenderAndPurpose() throws {
        let project = URL(filePath: #filePath).deletingLastPathComponent().appending(path: "../../..").standardized
        let source = try String(
            contentsOf: project.appending(path: "Sources/Core/Wire/MessageTag.swift"), encoding: .utf8)
        let documented = source.matches(of: /\/\/\/ [^:\n]+: .+\n(?: +\/\/\/.+\n)* +case (\w+) =/).map {
            String($0.output.1)
        }
        #expect(documented.sorted() == MessageTag.allCases.map { "\($0)" }.sorted())
    }
}
