import ApusMutator
import ApusPrimitives
import Foundation
import Testing

@testable import ApusClientCommands

extension ProcessTests {
    /// Applies the settings of the systemd and Kubernetes files to real nodes, without running systemd or Kubernetes.
    @Suite(.secondTier) struct DeploymentFiles {
        private static func readDeploymentFile(_ path: String) throws -> String {
            let scripts = URL(filePath: #filePath).deletingLastPathComponent().appending(path: "../../../scripts")
            return try String(contentsOf: scripts.appending(path: path), encoding: .utf8)
        }

        /// With `KillMode=mixed`, only the node receives SIGTERM. The default mode would also signal its `exec`
        /// programs, which costs each task an attempt.
        @Test func runningProgramFinishesWhenSystemdServiceStops() async throws {
            let unit = try Self.readDeploymentFile("packaging/apus.service").split(separator: "\n")
            let supervisor = try Supervisor()
            let program = supervisor.directory + "/hold"
            try "#!/bin/sh\necho $$ > begun\nuntil [ -e go ]; do sleep 0.02; done\necho 7\n".write(
                toFile: program, atomically: true, encoding: .utf8)
            try FileManager.default.setAttributes([.posixPermissions: 0o755], ofItemAtPath: program)
            let options = LocalCluster.Options(
                nodes: 1, hasRedis: false, nodeArguments: ["--programs", supervisor.directory])
            do {
                try await LocalCluster.run(options) { cluster in
                    let node = cluster.nodes[0]
                    let id = try await node.submit("exec", #"{"program": "hold"}"#).id
                    var process: pid_t?
                    try await cluster.waitUntil("the task is running") {
                        let text = try? String(contentsOfFile: cluster.workDirectory + "/begun", encoding: .utf8)
                        process = text.flatMap { pid_t($0.dropLast()) }
                        return process != nil
                    }
                    try node.signal(SIGTERM)
                    if !unit.contains("KillMode=mixed"), let process { kill(process, SIGTERM) }
                    try await cluster.waitUntil("the node is stopping") {
                        (try? await node.send(.get, "/readyz").status) != 200
                    }
                    try Data().write(to: URL(filePath: cluster.workDirectory + "/go"))
                    try await cluster.waitUntil("the node has exited") { !node.isAlive }
                    try await node.reap()
                    try node.start()
                    try await cluster.awaitHealthy()
                    let task = try #require(try await cluster.awaitOutcomes(of: [id]).first)
                    #expect(task.status == "completed" && task.attempt == 1 && task.interruptions == 0, "\(task)")
                }
            } catch {
                try await supervisor.tearDown()
                throw error
            }
            try await supervisor.tearDown()
        }

        @Test func theServiceReloadsAndSurvivesTheOOMKillOfATask() throws {
            let unit = try Self.readDeploymentFile("packaging/apus.service").split(separator: "\n")
            #expect(unit.contains("ExecReload=/bin/kill -HUP $MAINPID") && unit.contains("OOMPolicy=continue"))
            let dependencies = try Self.readDeploymentFile("packaging/control").split(separator: "\n").first {
                $0.hasPrefix("Depends:")
            }
            // `procps` provides `/bin/kill`, and `tzdata` provides the time zones for schedules.
            #expect(dependencies?.contains("procps") == true && dependencies?.contains("tzdata") == true)
        }

        /// A node does not respond until it has read its journal. Without a startup probe, the kubelet would kill the
        /// node during that time.
        @Test func kubernetesProbesAllowSlowStartup() async throws {
            let lines = try Self.readDeploymentFile("deploy/kubernetes.yaml").split(separator: "\n")
            /// Returns the first word after `key` in the lines nested under `block`.
            func value(_ key: String, in block: String) throws -> Substring {
                let head = try #require(lines.firstIndex { $0.hasSuffix(" \(block):") })
                let depth = lines[head].prefix { $0 == " " }.count
                let body = lines[(head + 1)...].prefix { $0.prefix { $0 == " " }.count > depth }.joined(separator: " ")
                let words = body.split { " ,{}[]\"".contains($0) }
                return try #require(words.drop { $0 != key }.dropFirst().first)
            }
            func number(_ key: String, in block: String) throws -> Int {
                try #require(Int(try value(key, in: block)))
            }
            let startupSeconds =
                try number("periodSeconds:", in: "startupProbe") * number("failureThreshold:", in: "startupProbe")
            #expect(startupSeconds >= 600, "a million tasks on a slow disk take minutes")
            // The grace period must cover the `preStop` sleep, which lets clients notice the shutdown, plus 25 s for
            // the handover.
            let grace = try number("terminationGracePeriodSeconds:", in: "  spec")
            #expect(try number("sleep", in: "preStop") + 25 < grace)

            let paths = try ["startupProbe", "livenessProbe", "readinessProbe"].map { try value("path:", in: $0) }
            try await LocalCluster.run(.init(hasRedis: false)) { cluster in
                let node = cluster.nodes[0]
                for path in paths { #expect(try await node.send(.get, "\(path)").status == 200) }
                // After a full restart, the first pod must pass its startup and liveness probes while it waits
                // indefinitely for the others.
                for node in cluster.nodes { try node.signal(SIGSTOP) }
                for node in cluster.nodes { try await node.kill() }
                try node.start()
                for path in paths.prefix(2) {
                    try await cluster.waitUntil("\(path) answers") {
                        (try? await node.send(.get, "\(path)").status) == 200
                    }
                }
                #expect(try await node.send(.get, "\(paths[2])").status == 503)
            }
        }
    }
}
