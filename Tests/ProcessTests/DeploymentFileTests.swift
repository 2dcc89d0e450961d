import ApusPrimitives
import Foundation
import Testing

@testable import ApusClientCommands

extension ProcessTests {
    /// What the files for systemd and Kubernetes ask for, done to real nodes. Neither of the two runs here.
    @Suite struct DeploymentFiles {
        private static func text(_ path: String) throws -> String {
            let scripts = URL(filePath: #filePath).deletingLastPathComponent().appending(path: "../../scripts")
            return try String(contentsOf: scripts.appending(path: path), encoding: .utf8)
        }

        /// With `KillMode=mixed` the node alone gets SIGTERM. With the default its programs would, too, which costs them an attempt.
        @Test func aProgramOutlivesTheStopOfItsService() async throws {
            let unit = try Self.text("packaging/apus.service").split(separator: "\n")
            let supervisor = try Supervisor()
            let program = supervisor.folder + "/hold"
            try "#!/bin/sh\necho $$ > begun\nuntil [ -e go ]; do sleep 0.02; done\necho 7\n".write(
                toFile: program, atomically: true, encoding: .utf8)
            try FileManager.default.setAttributes([.posixPermissions: 0o755], ofItemAtPath: program)
            let options = LocalCluster.Options(nodes: 1, hasRedis: false, ofAll: ["--programs", supervisor.folder])
            do {
                try await LocalCluster.run(options) { cluster in
                    let node = cluster.nodes[0]
                    let id = try await node.submit("exec", #"{"program": "hold"}"#).id
                    var process: pid_t?
                    try await cluster.await("it runs") {
                        let text = try? String(contentsOfFile: cluster.work + "/begun", encoding: .utf8)
                        process = text.flatMap { pid_t($0.dropLast()) }
                        return process != nil
                    }
                    try node.signal(SIGTERM)
                    if !unit.contains("KillMode=mixed"), let process { kill(process, SIGTERM) }
                    try await cluster.await("the node is stopping") {
                        (try? await node.send(.get, "/readyz").status) != 200
                    }
                    try Data().write(to: URL(filePath: cluster.work + "/go"))
                    try await cluster.await("the node has ended") { !node.isAlive }
                    try await node.reap()
                    try node.start()
                    try await cluster.awaitHealthy()
                    let task = try #require(try await cluster.outcomes(of: [id]).first)
                    #expect(task.status == "completed" && task.attempt == 1 && task.interruptions == 0, "\(task)")
                }
            } catch {
                try await supervisor.end()
                throw error
            }
            try await supervisor.end()
        }

        @Test func theServiceReloadsAndSurvivesTheOOMKillOfATask() throws {
            let unit = try Self.text("packaging/apus.service").split(separator: "\n")
            #expect(unit.contains("ExecReload=/bin/kill -HUP $MAINPID") && unit.contains("OOMPolicy=continue"))
            let dependencies = try Self.text("packaging/control").split(separator: "\n").first {
                $0.hasPrefix("Depends:")
            }
            // For `/bin/kill`, and for the time zones of schedules.
            #expect(dependencies?.contains("procps") == true && dependencies?.contains("tzdata") == true)
        }

        /// A node answers nothing until it has read its journal. Only a startup probe keeps the kubelet from ending it then.
        @Test func theProbesOfKubernetesLeaveTimeForALongStart() async throws {
            let lines = try Self.text("deploy/kubernetes.yaml").split(separator: "\n")
            /// The first word behind `key` in the lines that are indented below `block`.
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
            let start =
                try number("periodSeconds:", in: "startupProbe") * number("failureThreshold:", in: "startupProbe")
            #expect(start >= 600, "a million tasks on a slow disk take minutes")
            // A node hands over for 25 s, after clients have had the time to hear that it goes.
            let grace = try number("terminationGracePeriodSeconds:", in: "  spec")
            #expect(try number("sleep", in: "preStop") + 25 < grace)

            let paths = try ["startupProbe", "livenessProbe", "readinessProbe"].map { try value("path:", in: $0) }
            try await LocalCluster.run(.init(hasRedis: false)) { cluster in
                let node = cluster.nodes[0]
                for path in paths { #expect(try await node.send(.get, "\(path)").status == 200) }
                // The first pod of a cluster that starts again has to wait for the others, however long they take.
                for node in cluster.nodes { try node.signal(SIGSTOP) }
                for node in cluster.nodes { try await node.kill() }
                try node.start()
                for path in paths.prefix(2) {
                    try await cluster.await("\(path) answers") { (try? await node.send(.get, "\(path)").status) == 200 }
                }
                #expect(try await node.send(.get, "\(paths[2])").status == 503)
            }
        }
    }
}
