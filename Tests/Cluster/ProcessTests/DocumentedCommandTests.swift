import ApusMutator
import Foundation
import Testing

extension ProcessTests {
    @Suite(.secondTier) struct DocumentedCommands {
        /// `APUS_TEST_PAGES=Retries,Tasks` runs only those pages.
        @Test func commandsProduceDocumentedOutput() async throws {
            let selected = ProcessInfo.processInfo.environment["APUS_TEST_PAGES"]?.split(separator: ",")
            let pages = Manual.pages.filter { page in
                page != "README.md" && (selected?.contains { page.hasSuffix("/\($0).md") } ?? true)
            }
            try #require(!pages.isEmpty, "APUS_TEST_PAGES names no page of the manual")
            try await runCommands(of: pages)
        }
    }
}
