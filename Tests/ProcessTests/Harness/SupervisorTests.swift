import Foundation
import Testing

@testable import ApusClientCommands

extension ProcessTests {
    @Suite struct Supervisors {
        /// As after a time limit in the middle of `apus up`, which has told nobody yet what it started.
        @Test func aProcessNobodyToldOfEndsWithTheTest() async throws {
            let supervisor = try Supervisor()
            let process = try launchDetached(
                "/bin/sleep", ["600"], environment: ["APUS_HOME": supervisor.folder + "/home"], log: "/dev/null")
            let neighbour = try launchDetached("/bin/sleep", ["600"], environment: [:], log: "/dev/null")
            defer { neighbour.signal(SIGKILL) }
            try await supervisor.end()
            #expect(try await process.waitForExit(within: .seconds(5)))
            #expect(neighbour.state == .running)
        }
    }
}
