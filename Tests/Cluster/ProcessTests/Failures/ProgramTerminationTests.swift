import ApusMutator
import ApusPrimitives
import Foundation
import Testing

@testable import ApusClientCommands

extension ProcessTests {
    /// Programs started by `exec` tasks must terminate with their node, even though a killed node cannot stop them
    /// itself.
    @Suite(.secondTier) struct ProgramTermination {
        private func isRunning(_ pid: pid_t) -> Bool {
            let state = try? String(contentsOfFile: "/proc/\(pid)/stat", encoding: .utf8)
            return state?.contains(") Z ") == false
        }

        @Test func programDiesWithItsNodeAndRestartsOnAnotherNode() async throws {
            let supervisor = try Supervisor()
            let programs = supervisor.directory + "/programs"
            try FileManager.default.createDirectory(atPath: programs, withIntermediateDirectories: false)
            try "#!/bin/sh\necho $$ >> begun\nexec sleep 600\n".write(
                toFile: programs + "/hold", atomically: true, encoding: .utf8)
            try FileManager.default.setAttributes([.posixPermissions: 0o755], ofItemAtPath: programs + "/hold")
            do {
                try await LocalCluster.run(.init(nodeArguments: ["--programs", programs])) { cluster in
                    func startedPIDs() -> [pid_t] {
                        let text = try? String(contentsOfFile: cluster.workDirectory + "/begun", encoding: .utf8)
                        return text?.split(separator: "\n").compactMap { pid_t($0) } ?? []
                    }
                    let id = try await cluster.nodes[0].submit([
                        #"{"task_type": "exec", "payload": {"program": "hold"}}"#
                    ])[0]
                    try await cluster.waitUntil("the program is running") { startedPIDs().count == 1 }
                    let worker = try await cluster.nodes[0].task(id).worker
                    let killed = try #require(cluster.nodes.first { $0.name == worker })
                    #expect(isRunning(startedPIDs()[0]))
                    try await killed.kill()
                    try await cluster.waitUntil("the program has exited") { !isRunning(startedPIDs()[0]) }
                    try await cluster.waitUntil("the program is running on another node") { startedPIDs().count == 2 }
                    let other = try #require(cluster.nodes.first { $0.name != worker })
                    _ = try await other.send(.delete, "/api/tasks/\(id)")
                    try await cluster.waitUntil("the program has also exited on the other node") {
                        !isRunning(startedPIDs()[1])
                    }
                    #expect(try await cluster.awaitOutcomes(of: [id], from: [other]).first?.status == "cancelled")
                }
            } catch {
                try await supervisor.tearDown()
                throw error
            }
            try await supervisor.tearDown()
        }
    }
}
