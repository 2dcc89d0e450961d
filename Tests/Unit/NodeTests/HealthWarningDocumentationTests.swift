import Foundation
import Testing

@testable import ApusNodeCore

@Suite struct HealthWarningDocumentationTests {
    /// An operator who is paged for a warning must be able to look up its kind.
    @Test func manualListsEveryWarningKind() throws {
        let page = URL(fileURLWithPath: #filePath).deletingLastPathComponent().appendingPathComponent(
            "../../../Sources/Apus/Documentation.docc/Operations/Troubleshooting.md")
        let sections = try String(contentsOf: page, encoding: .utf8).split(separator: "\n#")
        let warnings = try #require(sections.first { $0.hasPrefix("## Warnings\n") })
        let kinds = warnings.matches(of: /(?m)^- `(\w+)`:/).map { String($0.output.1) }
        #expect(kinds.sorted() == HealthWarning.Kind.allCases.map(\.rawValue).sorted())
    }
}
