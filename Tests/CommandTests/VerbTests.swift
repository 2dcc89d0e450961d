import ArgumentParser
import Foundation
import Testing

@testable import ApusCommand
@testable import ApusNodeCommand

/// What people type who do not know the verbs by heart.
@Suite struct VerbTests {
    @Test func anUnknownVerbIsToldWithTheNearest() {
        let error = #expect(throws: CommandFailure.self) { try Apus.refuseUnknownVerb("stats") }
        #expect(error?.message == "there is no verb `stats`; did you mean `status`?" && error?.code == 64)
        #expect(throws: CommandFailure.self) { try Apus.refuseUnknownVerb("xyzzy") }
    }

    @Test(arguments: [nil, "status", "node", "dlq", "help", "--help", "--version"] as [String?])
    func whatThereIsPasses(verb: String?) throws { try Apus.refuseUnknownVerb(verb) }

    @Test func aLocalNodeIsNamedAsTheOutputPrintsIt() throws {
        #expect(try Kill.parse(["node-2"]).index.number == 2)
        #expect(try Restart.parse(["12"]).index.number == 12)
        for wrong in ["node-", "node-x", "two", ""] { #expect(throws: (any Error).self) { try Kill.parse([wrong]) } }
    }

    /// To a server it would be a space.
    @Test func aPlusSignArrivesAsOne() throws {
        var parts = URLComponents()
        parts.path = "/api/tasks"
        parts.queryItems = try TaskFilter.parse(["--metadata", "phone=+49 30"]).query
        #expect(parts.target == "/api/tasks?metadata.phone=%2B49%2030")
    }
}
