import Foundation
import Testing

@testable import ApusClientCommands

extension ProcessTests {
    @Suite struct Supervisors {
        /// A test may end before the supervisor's shell has run its first command.
        @Test func immediateTearDownRemovesTheDirectory() async throws {
            for _ in 0..<10 {
                let supervisor = try Supervisor()
                try await supervisor.tearDown()
                #expect(!FileManager.default.fileExists(atPath: supervisor.directory))
            }
        }

        /// This happens when a test times out during `apus up`, before the started processes have been registered.
        @Test func tearDownKillsUnregisteredProcessButNotUnrelatedProcess() async throws {
            let supervisor = try Supervisor()
            let process = try launchDetached(
                executable: "/bin/sleep", arguments: ["600"],
                environment: ["APUS_HOME": supervisor.directory + "/home"], logPath: "/dev/null")
            let unrelated = try launchDetached(
                executable: "/bin/sleep", arguments: ["600"], environment: [:], logPath: "/dev/null")
            defer { unrelated.sendSignal(SIGKILL) }
            // `posix_spawn` returns slightly before the kernel publishes the new program's environment.
            let hasEnvironment = try await pollUntil(within: .seconds(30), every: .milliseconds(1)) {
                try String(contentsOfFile: "/proc/\(process.pid)/environ", encoding: .utf8).contains("APUS_HOME")
            }
            try #require(hasEnvironment)
            try await supervisor.tearDown()
            #expect(try await process.waitForExit(within: .seconds(5)))
            #expect(unrelated.state == .running)
        }
    }
}
