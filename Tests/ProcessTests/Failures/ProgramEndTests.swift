import ApusPrimitives
import Foundation
import Testing

@testable import ApusClientCommands

extension ProcessTests {
    /// `exec`: programs of the operator, which a node that is killed can end no more.
    @Suite struct ProgramEnds {
        private func isRunning(_ number: pid_t) -> Bool {
            let state = try? String(contentsOfFile: "/proc/\(number)/stat", encoding: .utf8)
            return state?.contains(") Z ") == false
        }

        @Test func aProgramEndsWithItsNodeAndBeginsElsewhere() async throws {
            let supervisor = try Supervisor()
            let programs = supervisor.folder + "/programs"
            try FileManager.default.createDirectory(atPath: programs, withIntermediateDirectories: false)
            try "#!/bin/sh\necho $$ >> begun\nexec sleep 600\n".write(
                toFile: programs + "/hold", atomically: true, encoding: .utf8)
            try FileManager.default.setAttributes([.posixPermissions: 0o755], ofItemAtPath: programs + "/hold")
            do {
                try await LocalCluster.run(.init(ofAll: ["--programs", programs])) { cluster in
                    func begun() -> [pid_t] {
                        let text = try? String(contentsOfFile: cluster.work + "/begun", encoding: .utf8)
                        return text?.split(separator: "\n").compactMap { pid_t($0) } ?? []
                    }
                    let id = try await cluster.nodes[0].submit([
                        #"{"task_type": "exec", "payload": {"program": "hold"}}"#
                    ])[0]
                    try await cluster.await("it runs") { begun().count == 1 }
                    let worker = try await cluster.nodes[0].task(id).worker
                    let killed = try #require(cluster.nodes.first { $0.name == worker })
                    #expect(isRunning(begun()[0]))
                    try await killed.kill()
                    try await cluster.await("it has ended") { !isRunning(begun()[0]) }
                    try await cluster.await("it runs elsewhere") { begun().count == 2 }
                    let other = try #require(cluster.nodes.first { $0.name != worker })
                    _ = try await other.send(.delete, "/api/tasks/\(id)")
                    try await cluster.await("it has ended there, too") { !isRunning(begun()[1]) }
                    #expect(try await cluster.outcomes(of: [id], from: [other]).first?.status == "cancelled")
                }
            } catch {
                try await supervisor.end()
                throw error
            }
            try await supervisor.end()
        }
    }
}
