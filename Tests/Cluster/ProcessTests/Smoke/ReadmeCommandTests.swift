import Testing

extension ProcessTests {
    @Suite(.needsClusterTools) struct ReadmeCommands {
        @Test func commandsProduceDocumentedOutput() async throws { try await runCommands(of: ["README.md"]) }
    }
}
