import Foundation
import Testing

@testable import ApusClientCommands

extension ProcessTests {
    @Suite struct Supervisors {
        /// This happens when a test times out during `apus up`, before the started processes have been registered.
        @Test func tearDownKillsUnregisteredProcessButNotUnrelatedProcess() async throws {
            let supervisor = try Supervisor()
            let process = try launchDetached(
                executable: "/bin/sleep", arguments: ["600"],
                environment: ["APUS_HOME": supervisor.directory + "/home"], logPath: "/dev/null")
            let unrelated = try launchDetached(
                executable: "/bin/sleep", arguments: ["600"], environment: [:], logPath: "/dev/null")
            defer { unrelated.sendSignal(SIGKILL) }
            try await supervisor.tearDown()
            #expect(try await process.waitForExit(within: .seconds(5)))
            #expect(unrelated.state == .running)
        }
    }
}
